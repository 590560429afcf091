# Creates the outbox.
set -eu
outbox-relay migrate --print > migrations/7_outbox.sql
npx knex migrate:latest
