package relay

// MaxBytesInFlight is for a test that fills the memory for events.
const MaxBytesInFlight = maxBytesInFlight
