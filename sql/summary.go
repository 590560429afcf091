package sql

// SummaryStatements contains the SQL statements for a line in a list of outboxes.
type SummaryStatements struct {
	Counts     string // without the PUBLISHED events, because counting them reads the whole table
	ListPauses string
}

// ForSummary returns the SummaryStatements for a schema.
func ForSummary(schema string) (*SummaryStatements, error) {
	data := templateData(schema)
	data["skip_published"] = true
	return load[SummaryStatements](data)
}
