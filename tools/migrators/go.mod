// goose and golang-migrate, for the test of `migrate --print` in sql/tools_test.go.
// Only the modules for PostgreSQL are listed. `go mod tidy` would add the drivers of all other databases.
module github.com/outbox-relay/outbox-relay/tools/migrators

go 1.26.0

tool (
	github.com/golang-migrate/migrate/v4/cmd/migrate
	github.com/pressly/goose/v3/cmd/goose
)

require (
	github.com/golang-migrate/migrate/v4 v4.20.1
	github.com/jackc/pgpassfile v1.0.0
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761
	github.com/jackc/pgx/v5 v5.12.0
	github.com/jackc/puddle/v2 v2.2.3
	github.com/joho/godotenv v1.5.1
	github.com/lib/pq v1.10.9
	github.com/mfridman/interpolate v0.2.0
	github.com/mfridman/xflag v0.1.0
	github.com/pressly/goose/v3 v3.30.2
	go.uber.org/multierr v1.11.0
	golang.org/x/sync v0.25.0
	golang.org/x/text v0.44.0
)
