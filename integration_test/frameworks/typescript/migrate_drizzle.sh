# Creates the outbox with a migration, and then the table orders with push, which must leave the outbox alone.
set -eu
npx drizzle-kit generate --custom --name outbox
outbox-relay migrate --print > "$(ls drizzle/*_outbox.sql | tail -n 1)"
npx drizzle-kit migrate

npx drizzle-kit push --force
