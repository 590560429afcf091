// Takes one argument: migrate, commit or rollback.
const { DataSource, EntitySchema } = require('typeorm')

const Order = new EntitySchema({ name: 'orders', columns: { id: { type: 'int', primary: true }, total: { type: 'int' } } })
const dataSource = new DataSource({ type: 'postgres', url: process.env.DATABASE_URL, entities: [Order] })

async function main (action) {
  await dataSource.initialize()
  if (action === 'migrate') return dataSource.synchronize()
  if (action === 'rollback') dataSource.subscribers.push({ beforeTransactionCommit: () => process.exit() })

  await dataSource.transaction(async (manager) => {
    const order = await manager.save(Order, { id: 42, total: 99 })
    await manager.query("SELECT outbox.enqueue('order', $1, 'order.placed', $2)", [order.id, JSON.stringify({ total: order.total })])
  })
}

main(process.argv[2]).then(() => dataSource.destroy())
