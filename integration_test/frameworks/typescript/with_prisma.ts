// Takes one argument: commit, rollback or list.
import { PrismaPg } from '@prisma/adapter-pg'
import { PrismaClient } from './generated/client.ts'

const action = process.argv[2]
const client = new PrismaClient({
  adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }),
  transactionOptions: { maxWait: 300_000, timeout: 300_000 } // a busy machine would exceed the defaults
})
// For a rollback, the process ends after the recipe's last statement, and so before the commit.
const prisma = client.$extends({
  query: {
    async $executeRaw ({ args, query }) {
      const result = await query(args)
      if (action === 'rollback') process.exit()
      return result
    }
  }
})

async function changeOrder () {
  await prisma.$transaction(async (tx) => {
    const order = await tx.order.update({ where: { id: 42 }, data: { total: { increment: 10 } } })
    const payload = JSON.stringify({ total: order.total })
    const key = `order/${order.id}`
    await tx.$executeRaw`SELECT outbox.enqueue('order', ${order.id}, 'order.changed', ${payload}, ordering_key => ${key})`
  })
}

// The payload is an array, and the lock is a function that returns void.
async function enqueueList () {
  await prisma.$transaction(async (tx) => {
    await tx.$executeRaw`SELECT pg_advisory_xact_lock(hashtext(${'cart/7'}))`
    await tx.$executeRaw`SELECT outbox.enqueue('cart', 7, 'cart.filled', ${JSON.stringify([1, 'two'])}, ordering_key => 'cart/7')`
  })
}

await (action === 'list' ? enqueueList() : changeOrder())
await prisma.$disconnect()
