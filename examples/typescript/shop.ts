// Adds 10 to the total of an order, and an event about that in the same transaction: node shop.ts ORDER
import pg from 'pg'

const db = new pg.Client(process.env.DATABASE_URL)
await db.connect()
await db.query('BEGIN')
// Change the order first. That locks it, so that the events of its ordering key are committed one after another.
const { rows: [order] } = await db.query(
  'INSERT INTO orders (id, total) VALUES ($1, 10) ON CONFLICT (id) DO UPDATE SET total = orders.total + 10 RETURNING *', [process.argv[2]])
await db.query("SELECT outbox.enqueue('order', $1, 'order.placed', $2, ordering_key => $3)", [order.id, JSON.stringify(order), `order/${order.id}`])
await db.query('COMMIT')
await db.end()
