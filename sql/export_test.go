package sql

import (
	"regexp"
	"strings"
)

// AtomicFunctions returns a statement that creates all functions again whose bodies are BEGIN ATOMIC.
func AtomicFunctions(schema string) string {
	var body string
	for _, statement := range regexp.MustCompile(`(?s)\nexecute \$\$ .*?\$\$;`).FindAllString(migrationsUpTo(schema, Version()), -1) {
		body += strings.Replace(statement, "$$ create function", "$$ create or replace function", 1)
	}
	return "do $migration$ begin" + body + " end $migration$"
}

// MigrationStatement lets tests make up later migrations.
var MigrationStatement = migrationStatement

// MigrationBody lets tests create an older version.
var MigrationBody = migrationBody

var QuoteName = quoteName
