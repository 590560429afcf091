"""A consumer for the events of outbox-relay. Copy this file, and call consume with your handler, as billing.py does.

It applies each event once, retries with back-off, and gives an event up after ten failures. It waits for the end of
outages of both servers, and deletes inbox rows after 30 days. Events with the same ordering key are handled one after
another. All others run in parallel threads, also those without a key, so the handler must be thread-safe.

AMQP_URL names RabbitMQ. DATABASE_URL names the database of your effects, where `outbox-relay migrate` has run.
It needs Python 3.10 or newer, pika and psycopg 3 (Debian: python3-pika python3-psycopg).
"""

import bisect
import collections
import contextlib
import dataclasses
import inspect
import json
import logging
import os
import re
import signal
import socket
import threading
import time
import traceback
import types
import uuid
from concurrent.futures import ThreadPoolExecutor
from queue import Empty, SimpleQueue

import pika
import psycopg

_MAX_CRASHES = 3  # an event is given up when this many of its redeliveries have killed the process
_HANDOVER_DELAY = 30  # after so many seconds without the database, the queue is left to another process
_HANDLED = "handled"
_GIVEN_UP = "given up"

_default_logger = logging.getLogger(__name__)
_default_logger.setLevel(logging.INFO)
logging.getLogger("pika").setLevel(logging.CRITICAL + 1)  # off, because this file logs pika's errors, in one line each


class Poison(Exception):
    """A handler raises Poison if a retry can't help. The event is then given up at once."""


class Unavailable(Exception):
    """A handler raises Unavailable if another service is down. The event then waits, and uses up no attempt."""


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


def consume(name, routing_keys, handle, stop=None, *, workers=4, timeout=20, max_attempts=10, prefetch=2000,
            schema="outbox", exchange="outbox", queue=None, logger=_default_logger):
    """Consumes until it is stopped. Errors of both servers are logged, and it tries again.

    name: the name of the consumer in the inbox. Dead letters go to the queue NAME.dead.
    routing_keys: the queue is bound with these, such as ["order.placed"]. By default an event's routing key is its type.
    handle: handle(db, event) applies the effect of an Event. Use only the psycopg connection db for that, because its
        transaction also contains the event's inbox row. Do not commit or roll back. If handle raises an exception, the
        event is retried; see also Poison and Unavailable.
    stop: a threading.Event that stops the consumer after the current events. Without it, SIGINT and SIGTERM do.
    workers: the number of events that are handled at once, each with a connection. Retries get at most half.
    timeout: seconds for the handler, and for each other step in the database. A handler that takes longer has failed,
        and loses its connection. But nothing can interrupt its thread, so give its other calls a timeout.
    max_attempts: the number of failures after which an event is given up. Ten take 4 to 9 minutes.
    prefetch: the number of messages that are kept in memory. All processes must use the same number, and you may lower
        it only while the queue is empty. Otherwise RabbitMQ changes the order of messages that it delivers again.
    schema: the schema that contains the inbox.
    exchange, queue: the queue, by default NAME, is bound to the exchange. The relay declares the default exchange.

    Raises ValueError if an option is wrong. Raises RuntimeError if more than ten handlers for each worker
    hang; then end the process.
    """
    queue = name if queue is None else queue
    options = types.SimpleNamespace(**locals())
    _check_options(options)
    amqp_parameters = _read_url("AMQP_URL", pika.URLParameters)
    amqp_parameters.heartbeat = amqp_parameters.heartbeat or 10  # nothing else ends a wait for a silent RabbitMQ
    warn = _throttle_warnings(logger)
    inbox = _Inbox(_read_url("DATABASE_URL", _parse_database_url), options, warn)
    if stop is None:
        options.stop = threading.Event()
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, lambda *_: options.stop.set())
    with contextlib.closing(inbox):
        inbox.maintenance.start()
        while not options.stop.is_set():
            if inbox.has_too_many_hanging_handlers():
                raise RuntimeError("too many handlers have not returned after the timeout; give their calls a timeout")
            if inbox.down_since is not None:
                time.sleep(0.1)
                continue
            try:
                with pika.BlockingConnection(amqp_parameters) as connection, _open_channel(connection) as channel:
                    _consume_channel(channel, inbox, options, warn)
            except Exception as error:  # pika raises many kinds, also a KeyError after the end of a subscription
                warn(f"can't consume from RabbitMQ (AMQP_URL), connecting again: {error!r}")
                time.sleep(2)


def _check_options(o):
    """Raises an error that names all wrong options."""
    rules = {
        "routing_keys must be a list of at least one string":
            isinstance(o.routing_keys, (list, tuple, set)) and o.routing_keys and all(isinstance(k, str) for k in o.routing_keys),
        "handle must be a function, and not async": callable(o.handle) and not inspect.iscoroutinefunction(o.handle),
        "stop must be a threading.Event": o.stop is None or hasattr(o.stop, "is_set"),
        f"timeout must be from 1 to 86400 seconds, and is {o.timeout!r}": type(o.timeout) in (int, float) and 1 <= o.timeout <= 86400,
        "logger must have info, warning and error": all(hasattr(o.logger, level) for level in ("info", "warning", "error")),
    }
    for option in ("name", "schema", "exchange", "queue"):
        text = getattr(o, option)
        rules[f"{option} must be a string of 1 to 250 bytes"] = isinstance(text, str) and 1 <= len(text.encode()) <= 250
    for option, maximum in {"workers": 65535, "prefetch": 65535, "max_attempts": 2**31 - 1}.items():
        n = getattr(o, option)
        rules[f"{option} must be an integer from 1 to {maximum}, and is {n!r}"] = type(n) is int and 1 <= n <= maximum
    if all(rules.values()):
        rules["prefetch must not be less than workers"] = o.prefetch >= o.workers
    if problems := [rule for rule, is_kept in rules.items() if not is_kept]:
        raise ValueError("wrong options: " + "; ".join(problems))


@contextlib.contextmanager
def _open_channel(connection):
    """Opens a channel, and in the end makes RabbitMQ close it.

    pika's own close would cancel the consumer, and requeue the messages that it has not passed on. That changes the
    order. So this asks for a queue that does not exist. RabbitMQ then closes the channel, and logs that as an error.
    """
    channel = connection.channel()
    try:
        yield channel
    finally:
        with contextlib.suppress(pika.exceptions.AMQPError):
            channel.queue_declare("this-consumer-stops-on-purpose", passive=True)


def _consume_channel(channel, inbox, options, warn):
    """Handles messages until the consumer has to stop, or has lost its database. Only this thread calls pika.

    Raises if the connection, the channel or the subscription ends. RabbitMQ delivers the unfinished messages again.
    """
    backlog = _Backlog(options.workers)

    def finish(delivery, outcome):
        if outcome == _HANDLED:
            channel.basic_ack(delivery.tag)  # after the commit, so that a crash can't lose the event
        elif outcome == _GIVEN_UP:
            channel.basic_reject(delivery.tag, requeue=False)  # RabbitMQ moves it to the dead-letter queue
        backlog.finish(delivery, outcome)

    def work(delivery):  # in a worker's thread; if the connection has ended, the outcome is dropped
        outcome = inbox.attempt(delivery)
        channel.connection.add_callback_threadsafe(lambda: finish(delivery, outcome))

    _subscribe(channel, options, lambda _, *message: backlog.add(*message))
    options.logger.info(f"consuming from the queue {options.queue}")
    with ThreadPoolExecutor(options.workers) as workers:
        while not options.stop.is_set() and not inbox.has_too_many_hanging_handlers():
            if not channel.is_open or not channel.consumer_tags:
                raise ConnectionError("RabbitMQ has ended the subscription: "
                                      "the queue was deleted, its node has failed, or the consumer timeout is over")
            down_since = inbox.down_since
            if down_since is not None and time.monotonic() - down_since > _HANDOVER_DELAY:
                options.logger.warning("the queue is left to other processes until the database answers")
                break
            if backlog.size >= options.prefetch and len(backlog.retries) + backlog.running_retries == len(backlog.by_key):
                warn(f"the queue waits: the prefetch of {options.prefetch} is used up by failing events "
                     "and later ones with their ordering keys")
            while down_since is None and (delivery := backlog.take()):
                workers.submit(work, delivery)
            channel.connection.process_data_events(0.1)  # receives messages, calls finish, and sends heartbeats
        while backlog.running:
            channel.connection.process_data_events(0.1)


def _subscribe(channel, options, receive):
    """Declares the consumer's queue and its dead-letter queue, and begins to consume."""
    dead = f"{options.name}.dead"
    channel.exchange_declare(dead, "fanout", durable=True)
    # Without this limit, RabbitMQ 4 deletes a dead letter that was looked at 20 times.
    channel.queue_declare(dead, durable=True, arguments={"x-queue-type": "quorum", "x-delivery-limit": 2_000_000_000})
    channel.queue_bind(dead, dead, "")
    channel.queue_declare(options.queue, durable=True, arguments={
        "x-queue-type": "quorum",
        "x-single-active-consumer": True,  # further processes stand by, so that the order holds
        "x-delivery-limit": 1000,  # each restart counts for all prefetched messages, also for good ones
        "x-dead-letter-exchange": dead,
        "x-dead-letter-strategy": "at-least-once",  # keep a rejected message until the dead-letter queue has it
        "x-overflow": "reject-publish",  # that strategy requires it
    })
    for routing_key in options.routing_keys:
        channel.queue_bind(options.queue, options.exchange, routing_key)
    channel.basic_qos(prefetch_count=options.prefetch)
    # At its consumer timeout RabbitMQ 4.3 takes back only the oldest messages, which changes the order. So set it to 23 days.
    channel.basic_consume(options.queue, receive, arguments={"x-consumer-timeout": 2_000_000_000})


@dataclasses.dataclass
class _Delivery:
    """A message that is not finished. It is kept between its attempts, because a requeue would change the order."""

    tag: int
    is_redelivered: bool
    event: Event
    key: str  # the source and the ordering key; unique if the event has no key
    retry_at: float = 0  # the time of its next attempt, on the clock of time.monotonic; 0 until an attempt has failed
    is_failure_logged: bool = False


class _Backlog:
    """Contains the deliveries of one channel, and decides which is handled next. Only pika's thread uses it.

    Only the oldest delivery of a key can be handled. It is in untried or in retries, or it is running.
    """

    def __init__(self, workers):
        self.workers = workers
        self.by_key = collections.defaultdict(collections.deque)
        self.untried = collections.deque()
        self.retries = collections.deque()  # sorted by retry_at
        self.size = self.running = self.running_retries = 0
        self.was_last_retry = False

    def add(self, method, properties, body):
        headers = properties.headers or {}
        event = Event(properties.message_id, properties.type, headers.get("x-outbox-aggregate-type"),
                      headers.get("x-outbox-aggregate-id"), headers, body)
        ordering_key = headers.get("x-outbox-ordering-key")
        key = repr((headers.get("x-outbox-source"), ordering_key) if ordering_key else method.delivery_tag)
        delivery = _Delivery(method.delivery_tag, method.redelivered, event, key)
        if key not in self.by_key:
            self.untried.append(delivery)
        self.by_key[key].append(delivery)
        self.size += 1

    def take(self):
        """Returns the next delivery, unless none is due or no worker is free.

        Retries get at most half of the workers, and alternate with first attempts, so that neither can starve the other.
        """
        can_retry = self.retries and self.retries[0].retry_at <= time.monotonic() and self.running_retries < max(1, self.workers // 2)
        if self.running == self.workers or not (can_retry or self.untried):
            return None
        is_retry = self.was_last_retry = bool(can_retry) and (not self.was_last_retry or not self.untried)
        self.running += 1
        self.running_retries += is_retry
        return self.retries.popleft() if is_retry else self.untried.popleft()

    def finish(self, delivery, outcome):
        """Frees the worker of a delivery that take has returned."""
        self.running -= 1
        self.running_retries -= delivery.retry_at > 0
        if outcome not in (_HANDLED, _GIVEN_UP):
            delivery.retry_at = time.monotonic() + outcome
            bisect.insort(self.retries, delivery, key=lambda other: other.retry_at)
            return
        self.size -= 1
        deliveries = self.by_key[delivery.key]
        deliveries.popleft()
        if deliveries:
            self.untried.append(deliveries[0])
        else:
            del self.by_key[delivery.key]


class _Inbox:
    """Runs the handler, and records the results in the database. Any thread may call the methods."""

    def __init__(self, parameters, options, warn):
        self.parameters, self.options, self.warn = parameters, options, warn
        self.schema = '"' + options.schema.replace('"', '""').replace("%", "%%") + '"'
        self.process_id = uuid.uuid4()
        self.idle = SimpleQueue()  # connections that nobody uses
        self.running_handlers = set()  # their threads, also after the timeout
        self.down_since = time.monotonic()  # None while the database answers
        self.needs_probe = True
        self.closing = threading.Event()
        self.maintenance = threading.Thread(target=self._maintain)

    def attempt(self, delivery, is_alone=False):
        """Tries once to handle a message. Returns _HANDLED, _GIVEN_UP, or the seconds until the next attempt."""
        if not re.fullmatch(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", str(delivery.event.id), re.IGNORECASE):
            self.options.logger.error("a message is given up, because its message_id is no UUID: the relay did not send it")
            return _GIVEN_UP
        try:
            with _admit(is_alone):
                failure = self._check_crashes(delivery, is_alone) or self._handle_once(delivery.event)
                return _HANDLED if failure is None else self._record_failure(delivery, failure)
        except _MustRunAlone:
            self.options.logger.warning(f"a process has died during event {delivery.event.id}, so it is now handled alone")
            return self.attempt(delivery, is_alone=True)
        except Exception as error:  # the event is not the cause, so no failure is counted
            self.warn(f"can't use the inbox (DATABASE_URL), trying again: {error!r}")
            self.needs_probe = True
            time.sleep(1)
            return 0

    def _check_crashes(self, delivery, is_alone):
        """Records that an attempt begins, and returns Poison if the event keeps killing the process."""
        if delivery.is_redelivered:  # other messages do not pay for this
            with self._transaction() as connection:
                crashes = self._call(connection, "begin_attempt(%s, %s, %s)", delivery.event.id, self.process_id)
                if crashes >= _MAX_CRASHES:
                    return Poison(f"the process died during {crashes} redeliveries of the event in a row")
                if crashes > 0 and not is_alone:
                    raise _MustRunAlone  # rolls back, because no attempt begins
        return None

    def _handle_once(self, event):
        """Calls the handler and commits, unless the inbox has the event.

        An error of the handler or of the commit is returned, because the event may be its cause. Earlier ones are raised.
        """
        is_new = False
        try:
            with self._transaction() as connection:
                # Two calls in one round trip. If the handler fails, the rollback restores the failures.
                calls = f"first_seen(%s, %s), {self.schema}.forget_failures(%s, %s)"
                is_new = self._call(connection, calls, event.id, self.options.name, event.id)
                if is_new:
                    connection.run("the handler", lambda db: self._call_handler(db, event))
        except BaseException as error:  # also sys.exit, which can't end the process from a thread
            if not is_new:
                raise
            return error
        return None

    def _call_handler(self, db, event):
        self.running_handlers.add(threading.current_thread())
        try:
            result = self.options.handle(db, event)
        finally:
            self.running_handlers.remove(threading.current_thread())
        if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
            raise TypeError(f"the handler has returned a {type(result).__name__}, which nothing would run")

    def has_too_many_hanging_handlers(self):
        return len(self.running_handlers) > 10 * self.options.workers

    def _record_failure(self, delivery, failure):
        event_id = delivery.event.id
        # PostgreSQL refuses zero bytes, and characters that its encoding lacks.
        text = "".join(traceback.format_exception_only(failure)).strip().encode("unicode_escape").decode()
        if isinstance(failure, Unavailable):
            self.warn(f"events wait for another service, and no failure is counted; event {event_id}: {text}", "unavailable")
            with self._transaction() as connection:
                delay = self._call(connection, "retry_when_available(%s, %s, %s)", event_id, text)
            if delivery.retry_at > 0:
                time.sleep(0.05)  # so that thousands of waiting events do not flood the service
            return delay
        attempts = 1 if isinstance(failure, Poison) else self.options.max_attempts
        with self._transaction() as connection:
            delay = self._call(connection, "retry_or_give_up(%s, %s, %s, %s, %s)", event_id, text, self.options.queue, attempts)
        if delay is None:
            self.options.logger.error("event %s is given up: %s", event_id, text, exc_info=failure)
            return _GIVEN_UP
        if not delivery.is_failure_logged:
            self.options.logger.warning(f"event {event_id} failed, and will be retried: {text}")
        delivery.is_failure_logged = True
        return delay

    def _maintain(self):
        """Runs until close is called. It probes the database at the start and after errors, and deletes old rows."""
        prune_at = 0
        while not self.closing.is_set():
            if self.needs_probe:
                self._probe()
            elif time.monotonic() >= prune_at:
                prune_at = self._prune() + time.monotonic()
            self.closing.wait(0.5)

    def _probe(self):
        started_at = time.monotonic()
        try:
            with self._transaction() as connection:  # leaves no row, but fails on a standby, or without a migration or a privilege
                self._call(connection, "retry_when_available(%s, %s, '')", self.process_id)
                self._call(connection, "forget_failures(%s, %s)", self.process_id)
            if self.down_since is not None:
                self.options.logger.info("the database answers")
            self.down_since, self.needs_probe = None, False
        except Exception as error:
            self.warn(f"can't use the inbox (DATABASE_URL), trying again: {error!r}")
            self.down_since = self.down_since or started_at

    def _prune(self):
        """Deletes one batch of old inbox rows, and returns the seconds until the next call."""
        try:
            with self._transaction() as connection:
                return 0 if self._call(connection, "prune_inbox(%s)") else 3600
        except Exception as error:
            self.warn(f"can't prune the inbox (DATABASE_URL), trying again in a minute: {error!r}")
            return 60

    def _call(self, connection, expression, *values):
        """Calls an SQL function of the inbox, and returns its result. Its first argument is the consumer's name."""
        return connection.execute(f"SELECT {self.schema}.{expression}", (self.options.name, *values)).fetchone()[0]

    @contextlib.contextmanager
    def _transaction(self):
        try:
            connection = self.idle.get_nowait()
        except Empty:
            connection = _Connection(self.parameters, self.options.timeout)
        try:
            # With these timeouts PostgreSQL ends the transaction if this machine freezes, so that another process can go on.
            connection.execute(f"BEGIN; SET LOCAL statement_timeout = '{self.options.timeout}s'; "
                               f"SET LOCAL idle_in_transaction_session_timeout = '{self.options.timeout + 5}s'")
            yield connection
            # If the handler has rolled back, or has caught an error of the database, COMMIT would save nothing, and report
            # no error. SAVEPOINT does fail in both cases, so that the event is not acknowledged.
            connection.execute("SAVEPOINT is_intact; COMMIT")
        except BaseException as error:
            if isinstance(error, psycopg.errors.ReadOnlySqlTransaction) or not connection.roll_back():
                connection.close()
                self._close_idle()  # they may be broken, too, and new ones may reach a new primary
            raise
        finally:
            if not connection.is_closed:
                self.idle.put(connection)

    def _close_idle(self):
        with contextlib.suppress(Empty):
            while True:
                self.idle.get_nowait().close()

    def close(self):
        self.closing.set()
        self.maintenance.join()
        self._close_idle()


class _Connection:
    """A connection to PostgreSQL with a thread of its own, because neither a handler nor a statement can be interrupted.

    After a timeout the caller closes the socket, which rolls back, and goes on without that thread.
    """

    def __init__(self, parameters, timeout):
        # Prepared statements would fail behind a pooler in transaction mode.
        db = psycopg.connect(**{"connect_timeout": int(timeout), **parameters}, autocommit=True, prepare_threshold=None)
        db.commit = db.rollback = self._refuse  # ORMs call these unasked
        self.socket = socket.fromfd(db.fileno(), socket.AF_INET, socket.SOCK_STREAM)  # a duplicate, because db may close the original
        self.timeout, self.is_closed = timeout, False
        self.calls, self.results = SimpleQueue(), SimpleQueue()
        threading.Thread(target=self._serve, args=(db,), daemon=True).start()

    def _refuse(self):
        raise RuntimeError("a handler must not commit or roll back")

    def _serve(self, db):
        with contextlib.closing(db):
            for function in iter(self.calls.get, None):
                try:
                    self.results.put((function(db), None))
                except BaseException as error:
                    self.results.put((None, error))

    def run(self, activity, function):
        """Calls function(db) in the connection's thread, and returns its result or raises its error."""
        self.calls.put(function)
        try:
            result, error = self.results.get(timeout=self.timeout)
        except Empty:
            with contextlib.suppress(OSError):
                self.socket.shutdown(socket.SHUT_RDWR)
            self.close()
            raise TimeoutError(f"{activity} took longer than the timeout of {self.timeout} s") from None
        if error is not None:
            raise error
        return result

    def execute(self, statement, values=None):
        # The handler may have set another row_factory on db.
        return self.run("a statement", lambda db: db.cursor(row_factory=psycopg.rows.tuple_row).execute(statement, values))

    def roll_back(self):
        """Reports whether the connection can be used again."""
        with contextlib.suppress(Exception):
            if not self.is_closed:
                self.execute("ROLLBACK")
                return True
        return False

    def close(self):
        self.is_closed = True
        self.socket.close()
        self.calls.put(None)


class _MustRunAlone(Exception):
    """The event was running when a process died. It must run alone, so that a further crash is blamed on no other event."""


# These are shared by all consumers in this process, because a crash ends them all.
_admission = threading.Lock()  # held during an attempt that runs alone
_attempts = set()  # for each running attempt, a threading.Event that is set at its end


@contextlib.contextmanager
def _admit(is_alone):
    """A read-write lock for an attempt, which holds it exclusively if is_alone is true."""
    with _admission:
        if is_alone:
            for ended in _attempts.copy():
                ended.wait()
            yield
            return
        _attempts.add(ended := threading.Event())
    try:
        yield
    finally:
        _attempts.remove(ended)
        ended.set()


def _throttle_warnings(logger):
    """Returns a function that logs one warning a minute for each topic. By default that is the text without its numbers."""
    recent, lock = {}, threading.Lock()

    def warn(text, topic=None):
        nonlocal recent
        topic = topic or re.sub(r"\d", "", text)
        with lock:
            recent = {other: logged_at for other, logged_at in recent.items() if time.monotonic() - logged_at < 60}
            if topic not in recent:
                recent[topic] = time.monotonic()
                logger.warning(text)
    return warn


def _read_url(variable, parse):
    """Parses the URL in an environment variable. The errors of the libraries would show its password."""
    if not os.getenv(variable):
        raise ValueError(f"the environment variable {variable} is not set")
    try:
        return parse(os.environ[variable])
    except Exception:
        raise ValueError(f"{variable} is not a valid URL; characters such as / and % in a password must be percent-encoded") from None


def _parse_database_url(url):
    parameters = psycopg.conninfo.conninfo_to_dict(url)
    if "@" in parameters.get("host", "") + parameters.get("dbname", ""):
        raise ValueError("a part of the password was taken for the host or the database")
    return {"keepalives_idle": 20, **parameters}  # so that a firewall does not forget an idle connection
