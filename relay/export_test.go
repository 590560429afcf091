package relay

// SetDefaults is for a test that imports internal/config, which imports this package.
var SetDefaults = (*Config).setDefaults

// MaxBytesInFlight is for a test that fills the memory for events.
const MaxBytesInFlight = maxBytesInFlight
