// Takes one argument: migrate, commit or rollback.
const { DataSource, EntitySchema } = require('typeorm')

const Order = new EntitySchema({ name: 'orders', columns: { id: { type: 'int', primary: true }, total: { type: 'int' } } })
const dataSource = new DataSource({ type: 'postgres', url: process.env.DATABASE_URL, entities: [Order] })

async function main (action) {
  await dataSource.initialize()
  if (action === 'migrate') return dataSource.synchronize()
  if (action === 'rollback') dataSource.subscribers.push({ beforeTransactionCommit: () => process.exit() })

  await dataSource.transaction(async (manager) => {
    const order = await manager.findOneOrFail(Order, { where: { id: 42 }, lock: { mode: 'pessimistic_write' } })
    order.total += 10
    await manager.save(Order, order)
    await manager.query("SELECT outbox.enqueue('order', $1, 'order.changed', $2, ordering_key => $3)",
      [order.id, JSON.stringify({ total: order.total }), `order/${order.id}`])
  })
}

main(process.argv[2]).then(() => dataSource.destroy())
