package sql

// MigrationStatement lets tests make up later migrations.
var MigrationStatement = migrationStatement

// MigrationBody lets tests create an older version.
var MigrationBody = migrationBody

var QuoteName = quoteName
