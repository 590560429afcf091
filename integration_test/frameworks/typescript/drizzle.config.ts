import { defineConfig } from 'drizzle-kit'

export default defineConfig({
  dialect: 'postgresql',
  schema: './drizzle_schema.ts',
  schemaFilter: ['public'],
  dbCredentials: { url: process.env.DATABASE_URL! }
})
