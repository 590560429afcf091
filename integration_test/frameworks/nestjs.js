// Sends events and requests to a NestJS microservice, directly and through the outbox, and prints the events and the replies.
const { randomUUID } = require('node:crypto')
const { EventEmitter, once } = require('node:events')
const { Controller, Module } = require('@nestjs/common')
const { NestFactory } = require('@nestjs/core')
const { ClientProxyFactory, EventPattern, MessagePattern, Transport } = require('@nestjs/microservices')
const amqp = require('amqplib')
const pg = require('pg')
const { firstValueFrom } = require('rxjs')

const handled = new EventEmitter()

class Billing {
  placed (order) { handled.emit('event', `placed ${order.id}: ${order.total}`) }
  bill (order) { return `billed ${order.id}: ${order.total}` }
}
class App {}

// JavaScript has no syntax for decorators, so call them as TypeScript does.
const decorate = (method, decorator) => decorator(Billing.prototype, method, Object.getOwnPropertyDescriptor(Billing.prototype, method))
decorate('placed', EventPattern('order.placed'))
decorate('bill', MessagePattern('order.bill'))
Controller()(Billing)
Module({ controllers: [Billing] })(App)

async function before (client, order) {
  client.emit('order.placed', order)
  const response = await firstValueFrom(client.send('order.bill', order))
  return response
}

async function after (db, channel, order) {
  await db.query("SELECT outbox.enqueue('order', $1, 'order.placed', $2, exchange => '', routing_key => 'billing')",
    [order.id, JSON.stringify({ pattern: 'order.placed', data: order })])

  // Once, at the start:
  const replies = new EventEmitter()
  const { queue } = await channel.assertQueue('', { exclusive: true })
  await channel.consume(queue, (m) => replies.emit(m.properties.correlationId, JSON.parse(m.content)), { noAck: true })

  // For each request:
  const id = randomUUID()
  await db.query('BEGIN')
  await db.query("SELECT outbox.enqueue('order', $1, 'order.bill', $2, exchange => '', routing_key => 'billing', properties => $3)",
    [order.id, JSON.stringify({ id, pattern: 'order.bill', data: order }), { reply_to: queue, correlation_id: id }])
  const reply = once(replies, id, { signal: AbortSignal.timeout(300_000) })
  const [[{ err, response }]] = await Promise.all([reply, db.query('COMMIT')])
  return err ?? response
}

async function main () {
  const config = { transport: Transport.RMQ, options: { urls: [process.env.AMQP_URL], queue: 'billing' } }
  const app = await NestFactory.createMicroservice(App, { ...config, logger: ['error', 'warn'] })
  await app.listen()
  const db = new pg.Client(process.env.DATABASE_URL)
  await db.connect()
  const channel = await (await amqp.connect(process.env.AMQP_URL)).createChannel()
  const client = ClientProxyFactory.create(config)
  await client.connect()

  const order = { id: '42', total: 99 }
  for (const send of [() => before(client, order), () => after(db, channel, order)]) {
    console.log((await Promise.all([once(handled, 'event'), send()])).join(', '))
  }
}

main().then(() => process.exit())
