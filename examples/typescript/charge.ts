// Charges each order at a payment service, and then writes its invoice. While that service is down, the events wait, and stay in order.
import { consume, Unavailable, type OutboxEvent } from './consumer.ts'

const { PAYMENTS_URL, WORKERS, PREFETCH, TIMEOUT_SECONDS, QUEUE } = process.env
const paymentsUrl = new URL(PAYMENTS_URL ?? 'http://localhost:8000/charges')
if (paymentsUrl.username || paymentsUrl.password) throw new Error('PAYMENTS_URL must have no login, because fetch refuses it')

async function charge (event: OutboxEvent): Promise<void> {
  const response = await fetch(paymentsUrl, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', 'Idempotency-Key': event.id }, // a rollback does not undo the call
    body: event.body.toString(),
    signal: AbortSignal.timeout(10_000) // keep it below the consumer's timeout, or an outage costs attempts
  }).catch((cause) => { throw new Unavailable('the payment service does not answer', { cause }) })
  await response.body?.cancel() // frees the connection
  if ([429, 502, 503, 504].includes(response.status)) throw new Unavailable(`the payment service answers ${response.status}`)
  if (!response.ok) throw new Error(`the payment service answers ${response.status}`)
}

await consume({
  name: 'billing',
  // QUEUE is one of several queues behind the consistent-hash exchange billing.
  ...(QUEUE ? { queue: QUEUE, exchange: 'billing', routingKeys: ['1'] } : { routingKeys: ['order.placed'] }),
  workers: Number(WORKERS ?? 4),
  prefetch: Number(PREFETCH ?? 2000),
  timeout: Number(TIMEOUT_SECONDS ?? 20) * 1000,
  async handle (db, event) {
    const order = event.json()
    await charge(event)
    await db.query('INSERT INTO invoices (order_id, total) VALUES ($1, $2)', [order.id, order.total])
  }
})
