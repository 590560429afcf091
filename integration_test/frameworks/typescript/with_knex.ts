// Takes one argument: commit, rollback or list.
import createKnex from 'knex'
import config from './knexfile.ts'

const action = process.argv[2]
const knex = createKnex(config)
knex.on('query-response', (_response, query) => {
  if (action === 'rollback' && query.sql.includes('outbox.enqueue')) process.exit() // before the commit
})

async function changeOrder () {
  await knex.transaction(async (trx) => {
    const [order] = await trx('orders').where({ id: 42 }).increment('total', 10).returning('*')
    await trx.raw("SELECT outbox.enqueue('order', ?, 'order.changed', ?, ordering_key => ?)",
      [order.id, JSON.stringify({ total: order.total }), `order/${order.id}`])
  })
}

async function enqueueList () {
  await knex.raw("SELECT outbox.enqueue('cart', 7, 'cart.filled', ?)", [JSON.stringify([1, 'two'])])
}

await (action === 'list' ? enqueueList() : changeOrder())
await knex.destroy()
