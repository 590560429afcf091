"""A consumer for the events of outbox-relay. Copy this file, and call consume with your handler, as billing.py does.

It applies each event once, keeps the order of each ordering key, retries with back-off, and gives an event up after ten failures. It
waits for the end of outages of both servers, and deletes inbox rows after 30 days.

It handles one event at a time, so it is slower than inbox.Consumer in Go. While an event waits for its retry, other keys go on.

AMQP_URL names RabbitMQ. DATABASE_URL names the database of your effects, where `outbox-relay migrate` has run.
Packages: pika and psycopg 3 (Debian: python3-pika python3-psycopg).
"""

import contextlib
import dataclasses
import inspect
import json
import logging
import os
import re
import signal
import threading
import time
import uuid

import pika
import psycopg

SCHEMA = "outbox"  # the schema that contains the inbox
EXCHANGE = "outbox"  # the relay declares it
MAX_ATTEMPTS = 10  # the pauses between ten attempts add up to 4 to 9 minutes
MAX_CRASHES = 3  # an event is given up when this many of its redeliveries have killed the process
TIMEOUT = 20  # seconds for each connect and statement, and between two statements of the handler
# This many messages are kept in memory; choose less if they are large. All processes must use the same number, and you may lower it only
# while the queue is empty. Otherwise a quorum queue changes the order of the messages that it delivers again.
PREFETCH = 2000

HANDLED = "handled"
GIVEN_UP = "given up"

log = logging.getLogger(__name__)
log.setLevel(logging.INFO)
logging.getLogger("pika").setLevel(logging.CRITICAL + 1)  # off, because this file logs pika's errors, in one line each


class Poison(Exception):
    """A handler raises Poison if a retry can't help. The event is then given up at once."""


@dataclasses.dataclass(frozen=True)
class Event:
    id: str
    type: str
    aggregate_type: str
    aggregate_id: str
    headers: dict  # pika may misread fractions and negative numbers, so send those as strings
    body: bytes

    def json(self):
        """Parses the body. Raises Poison if it is not JSON."""
        try:
            return json.loads(self.body)
        except ValueError:
            raise Poison("the body is not JSON") from None


def consume(name, routing_keys, handle, stop=None):
    """Consumes until it is stopped. Errors of both servers are logged, and it tries again.

    name is the name of the consumer in the inbox, and of its queue. Dead letters go to the queue NAME.dead. The queue is bound with
    routing_keys, such as ["order.placed"] or ["order.#"]. By default an event's routing key is its type.

    handle(db, event) applies the effect of an Event. Use only the psycopg connection db for that, because its transaction also contains
    the event's inbox row. Do not commit or roll back. If handle raises an exception, the event is retried. Nothing interrupts a handler
    that hangs outside the database, so give its other calls a timeout.

    stop is a threading.Event that stops the consumer after the current event. Without it, SIGINT and SIGTERM do.
    """
    amqp_parameters = _read_url("AMQP_URL", pika.URLParameters)
    database_parameters = _read_url("DATABASE_URL", _parse_database_url)
    stop = stop or _stop_on_signals()
    with contextlib.closing(_Inbox(database_parameters, name, handle)) as inbox:
        while not stop.is_set():
            try:
                with pika.BlockingConnection(amqp_parameters) as connection, _open_channel(connection) as channel:
                    _consume_channel(channel, inbox, routing_keys, stop)
            except (pika.exceptions.AMQPError, pika.adapters.utils.connection_workflow.AMQPConnectorException, OSError) as error:
                log.warning("can't consume from RabbitMQ (AMQP_URL), connecting again: %r", error)
                time.sleep(2)


@dataclasses.dataclass(eq=False)
class _Delivery:
    """A message that is neither acknowledged nor rejected yet. It is kept between its attempts, because a requeue would change the order."""

    tag: int
    is_redelivered: bool
    event: Event
    key: str | None  # the source and the ordering key, if it has one
    due_at: float = 0  # the earliest time of its next attempt, on the clock of time.monotonic


@contextlib.contextmanager
def _open_channel(connection):
    """Opens a channel, and makes sure that RabbitMQ closes it, and not pika.

    pika would first cancel the consumer, and requeue the messages that it has not passed on. That changes the order of the events. So in
    the end this asks for a queue that does not exist. RabbitMQ then closes the channel, and logs that as an error.
    """
    channel = connection.channel()
    try:
        yield channel
    finally:
        with contextlib.suppress(pika.exceptions.AMQPError):
            channel.queue_declare("this-consumer-stops-on-purpose", passive=True)


def _consume_channel(channel, inbox, routing_keys, stop):
    """Handles messages until stop is set. Raises if the connection or the channel ends; RabbitMQ then delivers the open messages again."""
    deliveries = []  # in the order of the queue
    _declare(channel, inbox.name, routing_keys)
    channel.basic_qos(prefetch_count=PREFETCH)
    channel.basic_consume(inbox.name, lambda _, *message: deliveries.append(_to_delivery(*message)))
    log.info("consuming from the queue %s", inbox.name)

    while not stop.is_set():
        inbox.prune_if_due()
        channel.connection.process_data_events(time_limit=0 if _next_due(deliveries) else 0.1)  # receives messages, and sends heartbeats
        if not channel.is_open or not channel.consumer_tags:
            raise pika.exceptions.AMQPChannelError("RabbitMQ has closed the channel, or the queue was deleted")
        delivery = _next_due(deliveries)
        if not delivery:
            continue
        outcome = inbox.attempt(delivery)
        if outcome == HANDLED:
            channel.basic_ack(delivery.tag)  # after the commit, so that a crash can't lose the event
            deliveries.remove(delivery)
        elif outcome == GIVEN_UP:
            channel.basic_reject(delivery.tag, requeue=False)  # RabbitMQ moves it to the dead-letter queue
            deliveries.remove(delivery)
        else:
            delivery.due_at = time.monotonic() + outcome


def _declare(channel, name, routing_keys):
    """Declares the consumer's queue and its dead-letter queue."""
    dead = f"{name}.dead"
    channel.exchange_declare(dead, "fanout", durable=True)
    channel.queue_declare(dead, durable=True, arguments={"x-queue-type": "quorum"})
    channel.queue_bind(dead, dead)
    channel.queue_declare(name, durable=True, arguments={
        "x-queue-type": "quorum",
        "x-single-active-consumer": True,  # further processes stand by, so that the order holds
        "x-delivery-limit": 1000,  # each restart counts for all prefetched messages, also for good ones
        "x-dead-letter-exchange": dead,
        "x-dead-letter-strategy": "at-least-once",  # keep a rejected message until the dead-letter queue has it
        "x-overflow": "reject-publish",  # that strategy requires it
    })
    for routing_key in routing_keys:
        channel.queue_bind(name, EXCHANGE, routing_key)


def _to_delivery(method, properties, body):
    headers = properties.headers or {}
    event = Event(properties.message_id, properties.type, headers.get("x-outbox-aggregate-type"), headers.get("x-outbox-aggregate-id"),
                  headers, body)
    key = None
    if "x-outbox-ordering-key" in headers:
        key = f"{headers.get('x-outbox-source')} {headers['x-outbox-ordering-key']}"
    return _Delivery(method.delivery_tag, method.redelivered, event, key)


def _next_due(deliveries):
    """Returns the first delivery that is due, and has no earlier one with its key; or None."""
    now = time.monotonic()
    waiting_keys = set()
    for delivery in deliveries:
        if delivery.key in waiting_keys:
            continue
        if delivery.due_at <= now:
            return delivery
        if delivery.key:
            waiting_keys.add(delivery.key)
    return None


class _Inbox:
    """Runs the handler, and records the results in the database."""

    def __init__(self, parameters, name, handle):
        if inspect.iscoroutinefunction(handle):
            raise TypeError("the handler must not be async, because nothing would await it")
        self.parameters = parameters
        self.name = name
        self.handle = handle
        self.db = None
        self.process_id = uuid.uuid4()
        self.prune_at = 0

    def attempt(self, delivery):
        """Tries once to handle a message. Returns HANDLED, GIVEN_UP, or the seconds until the next attempt.

        While the database is down, no failure is counted.
        """
        if not re.fullmatch(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", str(delivery.event.id), re.IGNORECASE):
            log.error("a message is given up, because its message_id is no UUID: the relay did not send it")
            return GIVEN_UP
        try:
            failure = self._check_crashes(delivery)
            if failure is None:
                failure = self._handle_once(delivery.event)
            return HANDLED if failure is None else self._record_failure(delivery.event, failure)
        except psycopg.Error as error:
            log.warning("can't use the inbox (DATABASE_URL), trying again: %r", error)
            time.sleep(1)  # all events wait
            return 0

    def _check_crashes(self, delivery):
        """Records that an attempt begins, and returns Poison if the event keeps killing the process. Only redelivered messages pay for this."""
        if delivery.is_redelivered:
            crashes = self._call("begin_attempt(%s, %s, %s)", delivery.event.id, self.process_id)
            if crashes >= MAX_CRASHES:
                return Poison(f"the process died during {crashes} redeliveries of the event in a row")
        return None

    def _handle_once(self, event):
        """Calls the handler and commits, unless the inbox has the event.

        An error of the handler or of the commit is returned, because the event may be its cause. Earlier errors are raised.
        """
        is_handler_called = False
        try:
            with self._transaction() as db:
                is_new = db.execute(f"SELECT {SCHEMA}.first_seen(%s, %s)", (self.name, event.id)).fetchone()[0]
                db.execute(f"SELECT {SCHEMA}.forget_failures(%s, %s)", (self.name, event.id))  # is rolled back if the handler fails
                if is_new:
                    is_handler_called = True
                    self.handle(db, event)
        except Exception as error:
            if not is_handler_called:
                raise
            return error
        return None

    def _record_failure(self, event, failure):
        text = f"{type(failure).__name__}: {ascii(str(failure))}"  # PostgreSQL refuses zero bytes, and characters that its encoding lacks
        attempts = 1 if isinstance(failure, Poison) else MAX_ATTEMPTS
        delay = self._call("retry_or_give_up(%s, %s, %s, queue => %s, max_attempts => %s)", event.id, text, self.name, attempts)
        if delay is None:
            log.error("event %s is given up: %s", event.id, text, exc_info=failure)
            return GIVEN_UP
        log.warning("event %s failed, next attempt in %.1f s: %s", event.id, delay, text)
        return delay

    def prune_if_due(self):
        """Deletes one batch of old inbox rows. When none is left, it does nothing for an hour."""
        if time.monotonic() < self.prune_at:
            return
        try:
            deleted = self._call("prune_inbox(%s)")
            self.prune_at = time.monotonic() + (1 if deleted else 3600)
        except psycopg.Error as error:
            log.warning("can't prune the inbox (DATABASE_URL), trying again in a minute: %r", error)
            self.prune_at = time.monotonic() + 60

    def _call(self, expression, *values):
        """Calls an SQL function of the inbox in a transaction of its own, and returns its result. Its first argument is the consumer's name."""
        with self._transaction() as db:
            return db.execute(f"SELECT {SCHEMA}.{expression}", (self.name, *values)).fetchone()[0]

    @contextlib.contextmanager
    def _transaction(self):
        if self.db is None:
            self.db = psycopg.connect(**self.parameters, autocommit=True)
        try:
            # With these timeouts PostgreSQL ends the transaction if this machine freezes, so that another process can handle the event.
            self.db.execute(f"BEGIN; SET LOCAL statement_timeout = '{TIMEOUT}s'; SET LOCAL idle_in_transaction_session_timeout = '{TIMEOUT}s'")
            yield self.db
            # If the handler has rolled back, or has caught an error of the database, COMMIT would save nothing, and report no error.
            # SAVEPOINT does fail in both cases, so that the event is not acknowledged.
            self.db.execute("SAVEPOINT is_intact; COMMIT")
        except BaseException:
            self.close()  # rolls back, and the next connection may reach a new primary
            raise

    def close(self):
        if self.db is not None:
            self.db.close()
        self.db = None


def _read_url(variable, parse):
    """Parses the URL in an environment variable. The errors of the libraries would show its password."""
    url = os.environ[variable]
    try:
        return parse(url)
    except Exception:
        raise ValueError(f"{variable} is not a valid URL; characters such as / and % in a password must be percent-encoded") from None


def _parse_database_url(url):
    parameters = psycopg.conninfo.conninfo_to_dict(url)
    if "@" in parameters.get("host", "") + parameters.get("dbname", ""):
        raise ValueError("a part of the password was taken for the host or the database")
    # These settings of TCP end a connection whose server has vanished.
    return {"connect_timeout": TIMEOUT, "keepalives_idle": TIMEOUT, "keepalives_interval": 5, "tcp_user_timeout": TIMEOUT * 1000, **parameters}


def _stop_on_signals():
    stop = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stop.set())
    return stop
