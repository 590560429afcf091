// The benchmark's consumer in TypeScript; see main.go. The benchmark copies consumer.ts beside it.
import { setTimeout as sleep } from 'node:timers/promises'
import { consume, Unavailable } from './consumer.ts'

const { NAME, EXCHANGE, WORKERS, SERVICE_URL } = process.env

await consume({
  name: NAME!,
  routingKeys: ['#'],
  exchange: EXCHANGE,
  workers: WORKERS ? Number(WORKERS) : undefined,
  async handle (db, event) {
    if (event.type === 'sleep') {
      await sleep(100)
    } else if (event.type === 'fail') {
      await sleep(1000)
      throw new Error('this event always fails')
    } else if (event.type === 'call') {
      const response = await fetch(SERVICE_URL!)
      await response.body?.cancel()
      if (!response.ok) throw new Unavailable(`the service answers ${response.status}`)
      await db.query('INSERT INTO effects (consumer, event_id) VALUES ($1, $2)', [NAME, event.id])
    }
  }
})
