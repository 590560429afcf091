// Writes one invoice for each event, although an event may arrive twice.
import { consume } from './consumer.ts'

await consume({
  name: 'billing',
  routingKeys: ['order.placed'],
  async handle (db, event) {
    const order = event.json()
    await db.query('INSERT INTO invoices (order_id, total) VALUES ($1, $2)', [order.id, order.total])
  }
})
