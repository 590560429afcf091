// Sends a CloudEvent in both modes, directly and through the outbox, and prints what the SDK reads from the messages.
const assert = require('node:assert/strict')
const { EventEmitter, once } = require('node:events')
const amqp = require('amqplib')
const { CloudEvent, HTTP } = require('cloudevents')
const pg = require('pg')

function before (channel, event, { headers, body }) {
  channel.publish('shop', event.type, Buffer.from(body), { contentType: headers['content-type'], headers })
}

async function after (db, event, { headers, body }) {
  await db.query("SELECT outbox.enqueue('order', $1, $2, $3, exchange => 'shop', routing_key => $2, content_type => $4, headers => $5)",
    [event.subject, event.type, body, headers['content-type'], headers])
}

async function main () {
  const db = new pg.Client(process.env.DATABASE_URL)
  await db.connect()
  const channel = await (await amqp.connect(process.env.AMQP_URL)).createChannel()
  const { queue } = await channel.assertQueue('', { exclusive: true })
  await channel.assertExchange('shop', 'topic')
  await channel.bindQueue(queue, 'shop', 'order.*')
  const consumer = new EventEmitter()
  await channel.consume(queue, ({ properties, content }) => {
    consumer.emit('event', HTTP.toEvent({ headers: { ...properties.headers, 'content-type': properties.contentType }, body: String(content) }))
  }, { noAck: true })

  const event = new CloudEvent({ source: '/shop', type: 'order.placed', subject: '42', data: { total: 99 } })
  for (const message of [HTTP.structured(event), HTTP.binary(event)]) {
    const [[direct]] = await Promise.all([once(consumer, 'event'), before(channel, event, message)])
    const [[relayed]] = await Promise.all([once(consumer, 'event'), after(db, event, message)])
    assert.deepEqual(relayed, direct)
    console.log(`${relayed.type} ${relayed.subject}: ${relayed.data.total}`)
  }
}

main().then(() => process.exit())
