package sql

// RenderMigration lets tests make up later migrations.
var RenderMigration = renderMigration
