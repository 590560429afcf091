package sql

// MigrationStatement lets tests make up later migrations.
var MigrationStatement = migrationStatement

var QuoteName = quoteName
