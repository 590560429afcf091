// A consumer for the events of outbox-relay. Copy this file, and call consume with your handler, as billing.ts does.
//
// It applies each event once, retries with back-off, and gives an event up after ten failures. It waits for the end of
// outages of both servers, and deletes inbox rows after 30 days. Events with the same ordering key are handled one
// after another. All others run in parallel, also those without a key.
//
// AMQP_URL names RabbitMQ. DATABASE_URL names the database of your effects, where `outbox-relay migrate` has run.
// Packages: amqplib and pg. For the type checker also @types/pg and @types/node.
// Node.js 22.18 or newer runs this file itself, if package.json has "type": "module".
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect } from 'node:util'
import amqp from 'amqplib'
import pg from 'pg'

export interface Options {
  /** The name of the consumer in the inbox. Dead letters go to the queue NAME.dead. */
  name: string
  /** The queue is bound with these, such as 'order.placed' or 'order.#'. By default an event's routing key is its type. */
  routingKeys: string[]
  /**
   * Applies the effect of an event. Use only db for that, because its transaction also contains the event's inbox row.
   * Do not commit or roll back. If handle throws, the event is retried; see also Poison and Unavailable.
   */
  handle: (db: pg.PoolClient, event: OutboxEvent) => Promise<unknown>
  /** The number of events that are handled at once, each with a connection. Retries get at most half. Default: 4. */
  workers?: number
  /** Milliseconds for the handler, and for each other step in the database. Default: 20,000. */
  timeout?: number
  /** The number of failures after which an event is given up. Default: 10, which takes 4 to 9 minutes. */
  maxAttempts?: number
  /**
   * The number of messages that are kept in memory. Default: 2,000. All processes must use the same number, and you may
   * lower it only while the queue is empty. Otherwise RabbitMQ changes the order of messages that it delivers again.
   */
  prefetch?: number
  /** The schema that contains the inbox. Default: 'outbox'. */
  schema?: string
  /** The exchange that the queue is bound to. Default: 'outbox', which the relay declares. */
  exchange?: string
  /** Default: the name. */
  queue?: string
  /** Such as console, or a logger of pino. By default lines go to the standard error. */
  logger?: Record<'info' | 'warn' | 'error', (text: string) => unknown>
  /** Stops the consumer after the current events. Without it, SIGINT and SIGTERM do. */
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
  /** Parses the body. Throws Poison if it is not JSON. It rounds integers above 2^53, too. */
  json: <T = any>() => T
}

/** A handler throws Poison if a retry can't help. The event is then given up at once. */
export class Poison extends Error { override name = 'Poison' }

/** A handler throws Unavailable if another service is down. The event then waits, and uses up no attempt. */
export class Unavailable extends Error { override name = 'Unavailable' }

const maxCrashes = 3 // an event is given up when this many of its redeliveries have killed the process
const brokerTimeout = 20_000 // for connecting and for subscribing
const closeTimeout = 2000
const handoverDelay = 30_000 // after this time without the database, the queue is left to another process

/** Consumes until it is stopped. Errors of both servers are logged, and it tries again. Throws if an option is wrong. */
export async function consume (options: Options): Promise<void> {
  const settings = checkOptions(options)
  const amqpUrl = requireVariable('AMQP_URL')
  const warn = throttleWarnings(settings)
  const inbox = new Inbox(requireVariable('DATABASE_URL'), settings, warn)
  const maintenance = inbox.maintain()
  while (!settings.signal.aborted) {
    try {
      if (inbox.downSince === undefined) await consumeConnection(amqpUrl, inbox, settings, warn)
      else await sleep(100)
    } catch (error) {
      warn(`can't consume from RabbitMQ (AMQP_URL), connecting again: ${describe(error)}`)
      await sleep(2000)
    }
  }
  await maintenance
  await inbox.close()
}

type Settings = Required<Options>

// Returns the options with their defaults, or throws an error that names all wrong ones.
function checkOptions (options: Options): Settings {
  const print = (text: string) => console.error(`${new Date().toISOString()} ${text}`)
  const {
    name, routingKeys, handle, workers = 4, timeout = 20_000, maxAttempts = 10, prefetch = 2000, schema = 'outbox',
    exchange = 'outbox', queue = name, logger = { info: print, warn: print, error: print }, signal, ...unknown
  } = options
  const problems = Object.keys(unknown).map((option) => `${option} is not an option`)
  const check = (isRight: boolean, problem: string) => { if (!isRight) problems.push(problem) }
  const checkRange = (option: string, n: number, min: number, max: number) =>
    check(Number.isInteger(n) && min <= n && n <= max, `${option} must be an integer from ${min} to ${max}, and is the ${typeof n} ${n}`)
  for (const [option, text] of Object.entries({ name, schema, exchange, queue })) {
    check(typeof text === 'string' && text !== '' && Buffer.byteLength(text) <= 250, `${option} must be a string of 1 to 250 bytes`)
  }
  check(Array.isArray(routingKeys) && routingKeys.length > 0 && routingKeys.every((key) => typeof key === 'string'),
    'routingKeys must be an array of at least one string')
  check(typeof handle === 'function', 'handle must be a function')
  checkRange('workers', workers, 1, 65535)
  checkRange('prefetch', prefetch, 1, 65535) // AMQP's limit
  check(!(prefetch < workers), 'prefetch must not be less than workers')
  checkRange('timeout (milliseconds)', timeout, 1000, 86_400_000)
  checkRange('maxAttempts', maxAttempts, 1, 2 ** 31 - 1)
  check([logger?.info, logger?.warn, logger?.error].every((f) => typeof f === 'function'), 'logger must have info, warn and error')
  check(signal === undefined || signal instanceof AbortSignal, 'signal must be an AbortSignal')
  if (problems.length > 0) throw new Error(`wrong options: ${problems.join('; ')}`)
  return {
    name, routingKeys, handle, workers, timeout, maxAttempts, prefetch, schema, exchange, queue, logger, signal: signal ?? abortOnSignals()
  }
}

// Handles messages until the consumer is stopped, or has lost its database. Throws if the connection, the channel or
// the subscription ends. RabbitMQ delivers the unfinished messages again.
async function consumeConnection (url: string, inbox: Inbox, settings: Settings, warn: Warn): Promise<void> {
  const backlog = new Backlog(settings.workers)
  const running = new Set<Promise<void>>()
  let failure: Error | undefined
  let wake = () => {}
  const fail = (error?: Error) => { failure ??= error ?? new Error('the connection was closed') }
  const receive = (message: amqp.Message | null) => {
    if (message) backlog.add(message)
    else fail(new Error('RabbitMQ has ended the subscription: the queue was deleted, its node has failed, or the consumer timeout is over'))
    wake()
  }
  const work = async (channel: amqp.Channel, delivery: Delivery) => {
    const outcome = await inbox.attempt(delivery)
    if (outcome === 'handled') channel.ack(delivery.message) // after the commit, so that a crash can't lose the event
    if (outcome === 'given up') channel.reject(delivery.message, false) // RabbitMQ moves it to the dead-letter queue
    backlog.finish(delivery, outcome)
  }

  const socket = new AbortController()
  const socketOptions = { timeout: brokerTimeout, noDelay: true, signal: socket.signal }
  const connection = await amqp.connect(url, socketOptions)
  connection.on('error', fail).on('close', fail)
  let channel: amqp.Channel | undefined
  try {
    channel = await withTimeout(connection.createChannel(), brokerTimeout, 'opening a channel')
    channel.on('error', fail)
    await withTimeout(subscribe(channel, settings, receive), brokerTimeout, 'subscribing')
    settings.logger.info(`consuming from the queue ${settings.queue}`)
    while (!settings.signal.aborted) {
      if (failure) throw failure
      if (inbox.downSince !== undefined && performance.now() - inbox.downSince > handoverDelay) {
        settings.logger.warn('the queue is left to other processes until the database answers')
        return
      }
      if (backlog.size >= settings.prefetch && backlog.isEveryKeyFailing()) {
        warn(`the queue waits: the prefetch of ${settings.prefetch} is used up by failing events and later ones with their ordering keys`)
      }
      const delivery = inbox.downSince === undefined ? backlog.take() : undefined
      if (delivery) {
        const worker: Promise<void> = work(channel, delivery).catch(fail).then(() => { running.delete(worker); wake() })
        running.add(worker)
      } else {
        await new Promise<void>((resolve) => { wake = resolve; setTimeout(resolve, 100) })
      }
    }
  } finally {
    await Promise.all(running)
    // Closing the channel sends the last acknowledgements. To cancel the subscription first would change the order.
    for (const open of [channel, connection]) await withTimeout(open?.close(), closeTimeout, 'closing').catch(() => {})
    socket.abort() // if RabbitMQ has not answered, the open socket would keep the process alive
  }
}

// Declares the consumer's queue and its dead-letter queue, and begins to consume.
async function subscribe (channel: amqp.Channel, settings: Settings, receive: (message: amqp.Message | null) => void) {
  const dead = `${settings.name}.dead`
  await channel.assertExchange(dead, 'fanout')
  // Without this limit, RabbitMQ 4 deletes a dead letter that was looked at 20 times.
  await channel.assertQueue(dead, { arguments: { 'x-queue-type': 'quorum', 'x-delivery-limit': 2_000_000_000 } })
  await channel.bindQueue(dead, dead, '')
  await channel.assertQueue(settings.queue, {
    arguments: {
      'x-queue-type': 'quorum',
      'x-single-active-consumer': true, // further processes stand by, so that the order holds
      'x-delivery-limit': 1000, // each restart counts for all prefetched messages, also for good ones
      'x-dead-letter-exchange': dead,
      'x-dead-letter-strategy': 'at-least-once', // keep a rejected message until the dead-letter queue has it
      'x-overflow': 'reject-publish' // that strategy requires it
    }
  })
  for (const routingKey of settings.routingKeys) await channel.bindQueue(settings.queue, settings.exchange, routingKey)
  await channel.prefetch(settings.prefetch)
  // At its consumer timeout RabbitMQ 4.3 takes back only the oldest messages, which changes the order. So set it to 23 days.
  await channel.consume(settings.queue, receive, { arguments: { 'x-consumer-timeout': 2_000_000_000 } })
}

// A message that is neither acknowledged nor rejected yet. It is kept between its attempts, because a requeue would
// change the order.
interface Delivery {
  message: amqp.Message
  key: string // the source and the ordering key; unique if the event has no key
  retryAt: number // the time of its next attempt, on the clock of performance.now; 0 until an attempt has failed
  isFailureLogged?: boolean
}

// The result of an attempt. A number is the seconds until the next attempt.
type Outcome = 'handled' | 'given up' | number

// Backlog contains the deliveries of one connection, and decides which is handled next. Only the oldest delivery of a
// key can be handled. It is in untried or in retries, or it is running.
class Backlog {
  size = 0
  private readonly byKey = new Map<string, Delivery[]>()
  private readonly untried: Delivery[] = []
  private readonly retries: Delivery[] = [] // sorted by retryAt
  private readonly workers: number
  private running = 0
  private runningRetries = 0
  private wasLastRetry = false

  constructor (workers: number) { this.workers = workers }

  add (message: amqp.Message): void {
    const { 'x-outbox-source': source, 'x-outbox-ordering-key': orderingKey } = message.properties.headers ?? {}
    const key = JSON.stringify(orderingKey ? [source, orderingKey] : message.fields.deliveryTag)
    const deliveries = this.byKey.get(key) ?? []
    deliveries.push({ message, key, retryAt: 0 })
    if (deliveries.length === 1) this.untried.push(deliveries[0])
    this.byKey.set(key, deliveries)
    this.size++
  }

  // Returns the next delivery, unless none is due or no worker is free. Retries get at most half of the workers, and
  // alternate with first attempts, so that neither can starve the other.
  take (): Delivery | undefined {
    const canRetry = this.retries[0]?.retryAt <= performance.now() && this.runningRetries < Math.max(1, Math.floor(this.workers / 2))
    if (this.running === this.workers || (!canRetry && this.untried.length === 0)) return
    const isRetry = canRetry && (!this.wasLastRetry || this.untried.length === 0)
    this.wasLastRetry = isRetry
    this.running++
    if (isRetry) this.runningRetries++
    return isRetry ? this.retries.shift() : this.untried.shift()
  }

  // Frees the worker of a delivery that take has returned.
  finish (delivery: Delivery, outcome: Outcome): void {
    this.running--
    if (delivery.retryAt > 0) this.runningRetries--
    if (typeof outcome === 'number') {
      delivery.retryAt = performance.now() + outcome * 1000
      this.retries.splice(this.retries.findLastIndex((other) => other.retryAt <= delivery.retryAt) + 1, 0, delivery)
      return
    }
    const deliveries = this.byKey.get(delivery.key)!
    deliveries.shift()
    if (deliveries.length > 0) this.untried.push(deliveries[0])
    else this.byKey.delete(delivery.key)
    this.size--
  }

  isEveryKeyFailing (): boolean { return this.retries.length + this.runningRetries === this.byKey.size }
}

// Inbox runs the handler, and records the results in the database.
class Inbox {
  downSince: number | undefined = performance.now() // undefined while the database answers
  private needsProbe = true
  private pruneAt = 0
  private readonly processId = randomUUID()
  private readonly settings: Settings
  private readonly warn: Warn
  private readonly pool: pg.Pool

  constructor (connectionString: string, settings: Settings, warn: Warn) {
    this.settings = settings
    this.warn = warn
    const max = settings.workers + 1 // one for maintain
    this.pool = new pg.Pool({ connectionString, max, connectionTimeoutMillis: settings.timeout, allowExitOnIdle: true })
    // Without these listeners a lost connection would end the process. The next statement reports the error.
    this.pool.on('error', () => {}).on('connect', (db) => db.on('error', () => {}))
  }

  // Tries once to handle a message. While the database is down, no failure is counted.
  async attempt (delivery: Delivery, isAlone = false): Promise<Outcome> {
    const { message } = delivery
    if (!/^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i.test(message.properties.messageId)) {
      this.settings.logger.error('a message is given up, because its message_id is no UUID: the relay did not send it')
      return 'given up'
    }
    try {
      return await admit(isAlone, async () => {
        const failure = await this.checkCrashes(message, isAlone) ?? await this.handleOnce(message)
        return failure ? await this.recordFailure(delivery, failure) : 'handled'
      })
    } catch (error) {
      if (error instanceof MustRunAlone) {
        this.settings.logger.warn(`a process has died during event ${message.properties.messageId}, so it is now handled alone`)
        return await this.attempt(delivery, true)
      }
      this.warn(`can't use the inbox (DATABASE_URL), trying again: ${describe(error)}`)
      this.needsProbe = true
      await sleep(1000)
      return 0
    }
  }

  // Records that an attempt begins, and returns Poison if the event keeps killing the process. Only redelivered
  // messages pay for this.
  private async checkCrashes (message: amqp.Message, isAlone: boolean): Promise<Error | undefined> {
    if (!message.fields.redelivered) return
    return await this.transaction(async (db) => {
      const crashes = await this.call(db, 'begin_attempt($1, $2, $3)', message.properties.messageId, this.processId)
      if (crashes >= maxCrashes) return new Poison(`the process died during ${crashes} redeliveries of the event in a row`)
      if (crashes > 0 && !isAlone) throw new MustRunAlone() // rolls back, because no attempt begins
    })
  }

  // Calls the handler and commits, unless the inbox has the event. An error of the handler or of the commit is
  // returned, because the event may be its cause. Earlier errors are thrown.
  private async handleOnce (message: amqp.Message): Promise<Error | undefined> {
    let isHandlerCalled = false
    try {
      await this.transaction(async (db) => {
        const isNew = await this.call(db, 'first_seen($1, $2)', message.properties.messageId)
        await this.call(db, 'forget_failures($1, $2)', message.properties.messageId) // is rolled back if the handler fails
        isHandlerCalled = isNew
        if (isHandlerCalled) await this.callHandler(db, toEvent(message))
      })
    } catch (error) {
      if (!isHandlerCalled) throw error
      return error instanceof Error ? error : new Error(inspect(error))
    }
  }

  // The handler gets a client that refuses a plain COMMIT and ignores release, because ORMs do both unasked. It also refuses
  // queries after the handler's end, as in a Promise.all that has failed, because they would join another transaction.
  private async callHandler (db: pg.PoolClient, event: OutboxEvent): Promise<void> {
    let hasEnded = false
    const query = (...args: any[]) => {
      const isForbidden = /^\s*(begin|start|commit|end|abort|rollback(?!.*\sto\s))\b/i.test(args[0]?.text ?? args[0])
      if (!hasEnded && !isForbidden) return Reflect.apply(db.query, db, args)
      const error = new Error(hasEnded ? `the handler of event ${event.id} has ended` : 'a handler must not begin, commit or roll back')
      return typeof args.at(-1) === 'function' ? process.nextTick(args.at(-1), error) : Promise.reject(error)
    }
    const client = Object.assign(Object.create(db), { query, release () {} })
    try {
      await withTimeout(this.settings.handle(client, event), this.settings.timeout, 'the handler')
    } finally {
      hasEnded = true
    }
  }

  private async recordFailure (delivery: Delivery, failure: Error): Promise<Outcome> {
    const { logger, queue, maxAttempts } = this.settings
    const id = delivery.message.properties.messageId
    const text = describe(failure)
    if (failure instanceof Unavailable) {
      this.warn(`events wait for another service, and no failure is counted; event ${id}: ${text}`, 'unavailable')
      const delay = await this.transaction((db) => this.call(db, 'retry_when_available($1, $2, $3)', id, text))
      if (delivery.retryAt > 0) await sleep(50) // so that thousands of waiting events do not flood the service
      return delay
    }
    const attempts = failure instanceof Poison ? 1 : maxAttempts
    const delay = await this.transaction((db) => this.call(db, 'retry_or_give_up($1, $2, $3, $4, $5)', id, text, queue, attempts))
    if (delay === null) logger.error(`event ${id} is given up: ${text}`)
    else if (!delivery.isFailureLogged) logger.warn(`event ${id} failed, and will be retried: ${text}`)
    delivery.isFailureLogged = true
    return delay ?? 'given up'
  }

  // Runs until the consumer is stopped. It probes the database at the start and after errors, and deletes old rows.
  async maintain (): Promise<void> {
    while (!this.settings.signal.aborted) {
      if (this.needsProbe) await this.probe()
      else if (performance.now() >= this.pruneAt) await this.prune()
      await sleep(500)
    }
  }

  private async probe (): Promise<void> {
    const startedAt = performance.now()
    try {
      await this.transaction(async (db) => { // leaves no row, but fails on a standby, or without a migration or a privilege
        await this.call(db, "retry_when_available($1, $2, '')", this.processId)
        await this.call(db, 'forget_failures($1, $2)', this.processId)
      })
      if (this.downSince !== undefined) this.settings.logger.info('the database answers')
      this.downSince = undefined
      this.needsProbe = false
    } catch (error) {
      this.warn(`can't use the inbox (DATABASE_URL), trying again: ${describe(error)}`)
      this.downSince ??= startedAt
    }
  }

  // Deletes one batch of old inbox rows. When none is left, the next call is due in an hour.
  private async prune (): Promise<void> {
    try {
      const deleted = Number(await this.transaction((db) => this.call(db, 'prune_inbox($1)')))
      this.pruneAt = performance.now() + (deleted > 0 ? 0 : 3600_000)
    } catch (error) {
      this.warn(`can't prune the inbox (DATABASE_URL), trying again in a minute: ${describe(error)}`)
      this.pruneAt = performance.now() + 60_000
    }
  }

  // Calls an SQL function of the inbox, and returns its result. $1 is the consumer's name.
  private async call (db: pg.PoolClient, expression: string, ...values: unknown[]): Promise<any> {
    const statement = `SELECT ${db.escapeIdentifier(this.settings.schema)}.${expression} AS result`
    return (await this.query(db, statement, [this.settings.name, ...values])).rows[0].result
  }

  private async query (db: pg.PoolClient, statement: string, values?: unknown[]): Promise<pg.QueryResult> {
    return await withTimeout(db.query(statement, values), this.settings.timeout, 'a statement')
  }

  private async transaction<T> (work: (db: pg.PoolClient) => Promise<T>): Promise<T> {
    const db = await this.pool.connect()
    let isReusable = true
    try {
      // With these timeouts PostgreSQL ends the transaction if this machine freezes, so that another process can go on.
      await this.query(db, `BEGIN; SET LOCAL statement_timeout = ${this.settings.timeout};
        SET LOCAL idle_in_transaction_session_timeout = ${this.settings.timeout + 5000}`)
      const result = await work(db)
      // If the handler has rolled back, or has caught an error of the database, COMMIT would save nothing, and report no
      // error. SAVEPOINT does fail in both cases, so that the event is not acknowledged.
      await this.query(db, 'SAVEPOINT is_intact; COMMIT')
      return result
    } catch (error: any) {
      const isReadOnly = error?.code === '25006' // a new connection may reach the new primary
      isReusable = !(error instanceof Timeout) && !isReadOnly && await this.query(db, 'ROLLBACK').then(() => true, () => false)
      throw error
    } finally {
      db.release(!isReusable) // true closes the connection, which rolls back
    }
  }

  async close (): Promise<void> {
    await withTimeout(this.pool.end(), closeTimeout, 'closing').catch(() => {}) // the database may be silent
  }
}

// An event that was running when a process died must run alone, so that a further crash is blamed on no other event.
class MustRunAlone extends Error {}
const allAttempts = new Set<Promise<Outcome>>() // of all consumers in this process, because a crash ends them all
let lastAttemptAlone: Promise<Outcome> | undefined

// Runs attempt under a read-write lock, which it holds exclusively if isAlone is true.
async function admit (isAlone: boolean, attempt: () => Promise<Outcome>): Promise<Outcome> {
  const outcome = Promise.allSettled(isAlone ? allAttempts : [lastAttemptAlone]).then(attempt)
  if (isAlone) lastAttemptAlone = outcome
  allAttempts.add(outcome)
  return await outcome.finally(() => allAttempts.delete(outcome))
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

class Timeout extends Error {}

async function withTimeout<T> (promise: T, milliseconds: number, activity: string): Promise<Awaited<T>> {
  let timer: NodeJS.Timeout | undefined
  const timeout = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Timeout(`${activity} took longer than the timeout of ${milliseconds} ms`)), milliseconds)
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

// Returns an error and its cause in printable ASCII, because PostgreSQL refuses zero bytes, and characters that its
// encoding lacks. A host name with several addresses fails with an AggregateError, which has no message of its own.
function describe (error: any): string {
  const causes = [error?.cause, error?.cause?.cause].filter((cause) => cause instanceof Error)
  return [error, ...causes].map((e) => String(e instanceof AggregateError ? e.errors[0] : e)).join(': ').replace(/[^ -~]/g, '?')
}

// Logs one warning a minute for each topic. By default the topic is the text without its numbers.
type Warn = (text: string, topic?: string) => void

function throttleWarnings ({ logger }: Settings): Warn {
  const recent = new Set<string>()
  return (text, topic = text.replace(/\d/g, '')) => {
    if (recent.has(topic)) return
    recent.add(topic)
    setTimeout(() => recent.delete(topic), 60_000).unref()
    logger.warn(text)
  }
}
