// Writes one invoice for each order, although the event of an order may arrive twice.
//
// AMQP_URL names RabbitMQ. DATABASE_URL names a database where `outbox-relay migrate` has run, and which has the table invoices.
// Packages: npm install amqplib pg
const amqp = require('amqplib')
const { Pool } = require('pg')
const { setTimeout: sleep } = require('node:timers/promises')

const consumer = 'billing' // name of the consumer in the inbox, and of its queue
const dead = 'billing.dead' // exchange and queue for dead letters
const attempts = 10
const uuid = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i

const pool = new Pool({ connectionString: process.env.DATABASE_URL })
pool.on('error', (error) => console.log(`an idle connection to the database ended: ${error.message}`))

// Applies the effect of an event. The caller commits it together with the inbox row.
async function handle (db, message) {
  const order = JSON.parse(message.content)
  await db.query('INSERT INTO invoices (order_id, total) VALUES ($1, $2)', [order.id, order.total])
}

// Calls handle unless the inbox already contains the event.
async function handleOnce (event, message) {
  const db = await pool.connect()
  let failure
  try {
    await db.query('BEGIN')
    const { rows } = await db.query('SELECT outbox.first_seen($1, $2) AS first', event)
    if (rows[0].first) await handle(db, message)
    if (message.fields.redelivered) await db.query('SELECT outbox.forget_failures($1, $2)', event) // it may have failed before
    await db.query('COMMIT')
  } catch (error) {
    failure = error
    await db.query('ROLLBACK').catch(() => {})
    throw error
  } finally {
    db.release(failure)
  }
}

// Handles a message, and acknowledges it or puts it back into the queue.
async function receive (channel, message) {
  const event = [consumer, message.properties.messageId]
  if (!uuid.test(event[1])) { // the relay did not send this message
    await giveUp(channel, message)
    channel.ack(message)
    return
  }
  for (;;) {
    try {
      await handleOnce(event, message)
      break
    } catch (error) {
      console.log(`event ${event[1]} failed: ${error.message}`)
      const failures = await countFailure(event, error)
      if (failures === null) { // the database is down or full: count no failure, and try again
        await sleep(5000)
        continue
      }
      if (failures < attempts) {
        await sleep(Math.min(100 * 2 ** failures, 30_000))
        channel.nack(message) // RabbitMQ delivers it again
        return
      }
      await giveUp(channel, message)
      await pool.query('SELECT outbox.give_up($1, $2, $3, queue => $4)', [...event, error.message, consumer])
      break
    }
  }
  channel.ack(message) // after the commit, so that a crash before it does not lose the event
}

// Returns how often the event has failed, or null if the database can't save that.
async function countFailure (event, error) {
  try {
    const { rows } = await pool.query('SELECT outbox.count_failure($1, $2, $3) AS failures', [...event, error.message])
    return rows[0].failures
  } catch {
    return null
  }
}

// Publishes a copy of the message to the exchange for dead letters. Throws an error if no queue accepts it.
async function giveUp (channel, message) {
  let returned = false
  const listen = (copy) => { returned ||= copy.properties.messageId === message.properties.messageId }
  channel.on('return', listen)
  try {
    channel.publish(dead, '', message.content, { ...message.properties, expiration: undefined, persistent: true, mandatory: true })
    await channel.waitForConfirms()
  } finally {
    channel.off('return', listen)
  }
  if (returned) throw new Error(`no queue is bound to the exchange ${dead}`)
}

async function consume () {
  const connection = await amqp.connect(process.env.AMQP_URL)
  connection.on('error', (error) => console.log(`RabbitMQ: ${error.message}`)) // the connection is closed after this event
  try {
    const channel = await connection.createConfirmChannel()
    channel.on('error', (error) => console.log(`RabbitMQ: ${error.message}`))
    await channel.prefetch(20)
    await channel.assertExchange(dead, 'fanout')
    await channel.assertQueue(dead, { arguments: { 'x-queue-type': 'quorum' } })
    await channel.bindQueue(dead, dead, '')
    await channel.assertQueue(consumer, { arguments: { 'x-queue-type': 'quorum', 'x-dead-letter-exchange': dead } })
    await channel.bindQueue(consumer, 'outbox', 'order.placed') // the relay declares the exchange
    await new Promise((resolve, reject) => {
      channel.on('close', () => reject(new Error('the channel was closed')))
      channel.consume(consumer, (message) => {
        if (message === null) reject(new Error('the queue was deleted'))
        else receive(channel, message).catch(reject)
      }).catch(reject)
    })
  } finally {
    await Promise.race([connection.close().catch(() => {}), sleep(5000)]) // RabbitMQ may be gone, and never answer
  }
}

async function main () {
  for (;;) {
    await consume().catch((error) => console.log(`connecting again in 5 s: ${error.message}`))
    await sleep(5000)
  }
}
main()
