import { readFileSync } from 'node:fs'
import type { Knex } from 'knex'

export async function up (knex: Knex) {
  const sql = readFileSync('migrations/7_outbox.sql', 'utf8')
  await knex.raw(sql.replaceAll('?', '\\?')) // Knex would take a question mark for a parameter
}

export async function down () {
  throw new Error('the outbox has no down migration')
}
