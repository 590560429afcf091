// A consumer for the events of outbox-relay. Copy this file, and call consume with your handler, as billing.ts does.
//
// It applies each event once, keeps the order of each ordering key, retries with back-off, and gives an event up after ten failures. It
// waits for the end of outages of both servers, and deletes inbox rows after 30 days.
//
// It handles one event at a time, so it is slower than inbox.Consumer in Go. While an event waits for its retry, other keys go on.
//
// AMQP_URL names RabbitMQ. DATABASE_URL names the database of your effects, where `outbox-relay migrate` has run.
// Packages: amqplib and pg. For the type checker also @types/pg and @types/node.
// Node.js 22.18 or newer runs this file itself, if package.json has "type": "module".
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import amqp from 'amqplib'
import pg from 'pg'

const schema = 'outbox' // the schema that contains the inbox
const exchange = 'outbox' // the relay declares it
const maxAttempts = 10 // the pauses between ten attempts add up to 4 to 9 minutes
const maxCrashes = 3 // an event is given up when this many of its redeliveries have killed the process
const timeoutMs = 20_000 // for the handler, and for each connect and statement
// This many messages are kept in memory; choose less if they are large. All processes must use the same number, and you may lower it only
// while the queue is empty. Otherwise a quorum queue changes the order of the messages that it delivers again.
const prefetch = 2000

export interface Options {
  /** The name of the consumer in the inbox, and of its queue. Dead letters go to the queue NAME.dead. */
  name: string
  /** The queue is bound with these, such as 'order.placed' or 'order.#'. By default an event's routing key is its type. */
  routingKeys: string[]
  /**
   * Applies the effect of an event. Use only db for that, because its transaction also contains the event's inbox row. Do not commit or
   * roll back. If handle throws, the event is retried.
   */
  handle: (db: pg.PoolClient, event: OutboxEvent) => Promise<unknown>
  /** Stops the consumer after the current event. Without it, SIGINT and SIGTERM do. */
  signal?: AbortSignal
}

export interface OutboxEvent {
  id: string
  type: string
  aggregateType: string
  aggregateId: string
  /** amqplib rounds integers above 2^53, so send those as strings. */
  headers: Record<string, unknown>
  body: Buffer
  /** Parses the body. Throws Poison if it is not JSON. */
  json: <T = any>() => T
}

/** A handler throws Poison if a retry can't help. The event is then given up at once. */
export class Poison extends Error {}

/** Consumes until it is stopped. Errors of both servers are logged, and it tries again. */
export async function consume (options: Options): Promise<void> {
  const amqpUrl = requireVariable('AMQP_URL')
  const inbox = new Inbox(requireVariable('DATABASE_URL'), options)
  const signal = options.signal ?? abortOnSignals()
  while (!signal.aborted) {
    try {
      await consumeConnection(amqpUrl, inbox, options, signal)
    } catch (error) {
      log(`can't consume from RabbitMQ (AMQP_URL), connecting again: ${describe(error)}`)
      await sleep(2000)
    }
  }
  await inbox.close()
}

// A message that is neither acknowledged nor rejected yet. It stays here between its attempts, because a requeue would change the order.
interface Delivery {
  message: amqp.Message
  key?: string // the source and the ordering key, if it has one
  dueAt: number // the earliest time of its next attempt, on the clock of performance.now
}

// Handles messages until signal is aborted. Throws if the connection or the channel ends; RabbitMQ then delivers the open messages again.
async function consumeConnection (url: string, inbox: Inbox, options: Options, signal: AbortSignal): Promise<void> {
  const deliveries: Delivery[] = [] // in the order of the queue
  let failure: Error | undefined
  let wake = () => {}
  const fail = (error?: Error) => { failure ??= error ?? new Error('the connection was closed') }

  const socket = new AbortController()
  const socketOptions = { timeout: timeoutMs, noDelay: true, signal: socket.signal }
  const connection = await amqp.connect(url, socketOptions)
  connection.on('error', fail).on('close', fail)
  try {
    const channel = await connection.createChannel()
    channel.on('error', fail)
    await declare(channel, options)
    await channel.prefetch(prefetch)
    await channel.consume(options.name, (message) => {
      if (message === null) return fail(new Error('the queue was deleted, or its node has failed'))
      deliveries.push({ message, key: orderingKey(message), dueAt: 0 })
      wake()
    })
    log(`consuming from the queue ${options.name}`)

    while (!signal.aborted) {
      await inbox.pruneIfDue()
      if (failure) throw failure
      const delivery = nextDue(deliveries)
      if (!delivery) {
        await new Promise<void>((resolve) => { wake = resolve; setTimeout(resolve, 100) })
        continue
      }
      const outcome = await inbox.attempt(delivery.message)
      if (failure) throw failure
      if (typeof outcome === 'number') {
        delivery.dueAt = performance.now() + outcome * 1000
        continue
      }
      if (outcome === 'handled') channel.ack(delivery.message) // after the commit, so that a crash can't lose the event
      else channel.reject(delivery.message, false) // RabbitMQ moves it to the dead-letter queue
      deliveries.splice(deliveries.indexOf(delivery), 1)
    }
    await withTimeout(channel.close(), 'closing the channel') // sends the last acknowledgement
  } finally {
    await withTimeout(connection.close(), 'closing the connection').catch(() => {}) // it may be closed already
    socket.abort() // if RabbitMQ has not answered, the open socket would keep the process alive
  }
}

// Declares the consumer's queue and its dead-letter queue.
async function declare (channel: amqp.Channel, { name, routingKeys }: Options): Promise<void> {
  const dead = `${name}.dead`
  await channel.assertExchange(dead, 'fanout')
  await channel.assertQueue(dead, { arguments: { 'x-queue-type': 'quorum' } })
  await channel.bindQueue(dead, dead, '')
  await channel.assertQueue(name, {
    arguments: {
      'x-queue-type': 'quorum',
      'x-single-active-consumer': true, // further processes stand by, so that the order holds
      'x-delivery-limit': 1000, // each restart counts for all prefetched messages, also for good ones
      'x-dead-letter-exchange': dead,
      'x-dead-letter-strategy': 'at-least-once', // keep a rejected message until the dead-letter queue has it
      'x-overflow': 'reject-publish' // that strategy requires it
    }
  })
  for (const routingKey of routingKeys) await channel.bindQueue(name, exchange, routingKey)
}

// Returns the first delivery that is due, and has no earlier one with its key.
function nextDue (deliveries: Delivery[]): Delivery | undefined {
  const now = performance.now()
  const waitingKeys = new Set<string>()
  for (const delivery of deliveries) {
    if (delivery.key && waitingKeys.has(delivery.key)) continue
    if (delivery.dueAt <= now) return delivery
    if (delivery.key) waitingKeys.add(delivery.key)
  }
}

function orderingKey ({ properties: { headers } }: amqp.Message): string | undefined {
  const key = headers?.['x-outbox-ordering-key']
  return key === undefined ? undefined : `${headers?.['x-outbox-source']} ${key}`
}

// What an attempt has led to. A number is the seconds until the next attempt.
type Outcome = 'handled' | 'given up' | number

// Inbox runs the handler, and records the results in the database.
class Inbox {
  private readonly options: Options
  private readonly pool: pg.Pool
  private readonly processId = randomUUID()
  private pruneAt = 0

  constructor (url: string, options: Options) {
    this.options = options
    this.pool = new pg.Pool({ connectionString: url, max: 1, connectionTimeoutMillis: timeoutMs, query_timeout: timeoutMs })
    // Without these listeners a lost connection would end the process. The next statement reports the error.
    this.pool.on('error', () => {}).on('connect', (db) => db.on('error', () => {}))
  }

  // Tries once to handle a message. While the database is down, no failure is counted.
  async attempt (message: amqp.Message): Promise<Outcome> {
    const id = message.properties.messageId
    if (!/^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i.test(id)) {
      log('a message is given up, because its message_id is no UUID: the relay did not send it')
      return 'given up'
    }
    try {
      const failure = await this.checkCrashes(message) ?? await this.handleOnce(message)
      return failure ? await this.recordFailure(id, failure) : 'handled'
    } catch (error) {
      log(`can't use the inbox (DATABASE_URL), trying again: ${describe(error)}`)
      await sleep(1000) // all events wait
      return 0
    }
  }

  // Records that an attempt begins, and returns Poison if the event keeps killing the process. Only redelivered messages pay for this.
  private async checkCrashes (message: amqp.Message): Promise<Error | undefined> {
    if (!message.fields.redelivered) return
    const crashes = await this.call('begin_attempt($1, $2, $3)', message.properties.messageId, this.processId)
    if (crashes >= maxCrashes) return new Poison(`the process died during ${crashes} redeliveries of the event in a row`)
  }

  // Calls the handler and commits, unless the inbox has the event. An error of the handler or of the commit is returned, because the event
  // may be its cause. Earlier errors are thrown.
  private async handleOnce (message: amqp.Message): Promise<Error | undefined> {
    const consumerAndId = [this.options.name, message.properties.messageId]
    let isHandlerCalled = false
    try {
      await this.transaction(async (db) => {
        const { rows } = await db.query(`SELECT ${schema}.first_seen($1, $2) AS is_new`, consumerAndId)
        await db.query(`SELECT ${schema}.forget_failures($1, $2)`, consumerAndId) // is rolled back if the handler fails
        isHandlerCalled = rows[0].is_new
        if (isHandlerCalled) await withTimeout(this.options.handle(db, toEvent(message)), 'the handler')
      })
    } catch (error) {
      if (!isHandlerCalled) throw error
      return error instanceof Error ? error : new Error(String(error))
    }
  }

  private async recordFailure (id: string, failure: Error): Promise<Outcome> {
    const text = describe(failure).replace(/[^ -~]/g, '?') // PostgreSQL refuses zero bytes, and characters that its encoding lacks
    const attempts = failure instanceof Poison ? 1 : maxAttempts
    const delay = await this.call('retry_or_give_up($1, $2, $3, queue => $1, max_attempts => $4)', id, text, attempts)
    log(delay === null ? `event ${id} is given up: ${text}` : `event ${id} failed, next attempt in ${delay.toFixed(1)} s: ${text}`)
    return delay ?? 'given up'
  }

  // Deletes one batch of old inbox rows. When none is left, it does nothing for an hour.
  async pruneIfDue (): Promise<void> {
    if (performance.now() < this.pruneAt) return
    try {
      const deleted = Number(await this.call('prune_inbox($1)'))
      this.pruneAt = performance.now() + (deleted > 0 ? 1000 : 3600_000)
    } catch (error) {
      log(`can't prune the inbox (DATABASE_URL), trying again in a minute: ${describe(error)}`)
      this.pruneAt = performance.now() + 60_000
    }
  }

  // Calls an SQL function of the inbox in a transaction of its own. $1 is the consumer's name.
  private async call (expression: string, ...values: unknown[]): Promise<any> {
    const { rows } = await this.transaction((db) => db.query(`SELECT ${schema}.${expression} AS result`, [this.options.name, ...values]))
    return rows[0].result
  }

  private async transaction<T> (work: (db: pg.PoolClient) => Promise<T>): Promise<T> {
    const db = await this.pool.connect()
    let isCommitted = false
    try {
      // With these timeouts PostgreSQL ends the transaction if this machine freezes, so that another process can handle the event.
      await db.query(`BEGIN; SET LOCAL statement_timeout = ${timeoutMs}; SET LOCAL idle_in_transaction_session_timeout = ${timeoutMs}`)
      const result = await work(db)
      // If the handler has rolled back, or has caught an error of the database, COMMIT would save nothing, and report no error.
      // SAVEPOINT does fail in both cases, so that the event is not acknowledged.
      await db.query('SAVEPOINT is_intact; COMMIT')
      isCommitted = true
      return result
    } finally {
      db.release(!isCommitted) // true closes the connection, which rolls back, and shuts out a handler that is still running
    }
  }

  async close (): Promise<void> {
    await this.pool.end()
  }
}

function toEvent ({ content, properties: { messageId, type, headers = {} } }: amqp.Message): OutboxEvent {
  return {
    id: messageId,
    type,
    aggregateType: headers['x-outbox-aggregate-type'],
    aggregateId: headers['x-outbox-aggregate-id'],
    headers,
    body: content,
    json () {
      try {
        return JSON.parse(content.toString())
      } catch {
        throw new Poison('the body is not JSON')
      }
    }
  }
}

async function withTimeout<T> (promise: Promise<T>, activity: string): Promise<T> {
  let timer: NodeJS.Timeout | undefined
  const timeout = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`${activity} took longer than ${timeoutMs} ms`)), timeoutMs)
  })
  return await Promise.race([promise, timeout]).finally(() => clearTimeout(timer))
}

function abortOnSignals (): AbortSignal {
  const controller = new AbortController()
  for (const name of ['SIGINT', 'SIGTERM']) process.once(name, () => controller.abort())
  return controller.signal
}

function requireVariable (name: string): string {
  const value = process.env[name]
  if (!value) throw new Error(`the environment variable ${name} is not set`)
  return value
}

// A host name with several addresses fails with an AggregateError, which has no message of its own.
function describe (error: unknown): string {
  return String(error instanceof AggregateError ? error.errors[0] : error)
}

function log (text: string): void {
  console.error(`${new Date().toISOString()} ${text}`)
}
