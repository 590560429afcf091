// Takes one argument: commit, rollback or list.
import { eq, sql } from 'drizzle-orm'
import { drizzle } from 'drizzle-orm/node-postgres'
import { orders } from './drizzle_schema.ts'

const action = process.argv[2]
const db = drizzle(process.env.DATABASE_URL!, {
  logger: {
    logQuery (query) {
      if (action === 'rollback' && query === 'commit') process.exit()
    }
  }
})

async function changeOrder () {
  await db.transaction(async (tx) => {
    const [order] = await tx.update(orders).set({ total: sql`${orders.total} + 10` }).where(eq(orders.id, 42)).returning()
    const payload = JSON.stringify({ total: order.total })
    const key = `order/${order.id}`
    await tx.execute(sql`SELECT outbox.enqueue('order', ${order.id}, 'order.changed', ${payload}, ordering_key => ${key})`)
  })
}

async function enqueueList () {
  await db.execute(sql`SELECT outbox.enqueue('cart', 7, 'cart.filled', ${JSON.stringify([1, 'two'])})`)
}

await (action === 'list' ? enqueueList() : changeOrder())
await db.$client.end()
