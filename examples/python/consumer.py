"""Writes one invoice for each order, although the event of an order may arrive twice.

AMQP_URL names RabbitMQ. DATABASE_URL names a database where `outbox-relay migrate` has run, and which has the table invoices.
Packages: pika and psycopg 3 (Debian: python3-pika python3-psycopg).
"""

import json
import os
import time
import uuid

import pika
import psycopg

CONSUMER = "billing"  # name of the consumer in the inbox, and of its queue
DEAD = "billing.dead"  # exchange and queue for dead letters
ATTEMPTS = 10


def handle(db, event_type, body):
    """Applies the effect of an event. The caller commits it together with the inbox row."""
    order = json.loads(body)
    db.execute("INSERT INTO invoices (order_id, total) VALUES (%s, %s)", (order["id"], order["total"]))


def is_uuid(text):
    try:
        return str(uuid.UUID(text)) == text.lower()
    except (TypeError, ValueError):
        return False


def count_failure(db, connection, event, error):
    """Returns how often the event has failed. If the database can't save that, for example because its disk is full, this waits."""
    while True:
        try:
            return db.execute("SELECT outbox.count_failure(%s, %s, %s)", (*event, repr(error))).fetchone()[0]
        except (psycopg.OperationalError, psycopg.InternalError):  # for example a full disk, or a standby
            if db.closed:
                raise
            connection.sleep(5)


def consume(db, connection):
    channel = connection.channel()
    channel.confirm_delivery()  # so that basic_publish raises an error if no queue accepts the message
    channel.basic_qos(prefetch_count=20)
    channel.exchange_declare(DEAD, "fanout", durable=True)
    channel.queue_declare(DEAD, durable=True, arguments={"x-queue-type": "quorum"})
    channel.queue_bind(DEAD, DEAD)
    channel.queue_declare(CONSUMER, durable=True, arguments={"x-queue-type": "quorum", "x-dead-letter-exchange": DEAD})
    channel.queue_bind(CONSUMER, "outbox", routing_key="order.placed")  # the relay declares the exchange

    for method, properties, body in channel.consume(CONSUMER):
        event = (CONSUMER, properties.message_id)
        properties.expiration = None  # a dead letter must not expire
        if not is_uuid(properties.message_id):  # the relay did not send this message
            channel.basic_publish(DEAD, "", body, properties, mandatory=True)
            channel.basic_ack(method.delivery_tag)
            continue
        try:
            with db.transaction():
                if db.execute("SELECT outbox.first_seen(%s, %s)", event).fetchone()[0]:
                    handle(db, properties.type, body)
                if method.redelivered:  # it may have failed before
                    db.execute("SELECT outbox.forget_failures(%s, %s)", event)
        except Exception as error:
            if db.closed:  # the database is down, so count no failure; RabbitMQ delivers the event again after the reconnect
                raise
            print(f"event {properties.message_id} failed: {error!r}", flush=True)
            failures = count_failure(db, connection, event, error)
            if failures < ATTEMPTS:
                connection.sleep(min(0.1 * 2**failures, 30))
                channel.basic_nack(method.delivery_tag, requeue=True)  # RabbitMQ delivers it again
                continue
            channel.basic_publish(DEAD, "", body, properties, mandatory=True)
            db.execute("SELECT outbox.give_up(%s, %s, %s, queue => %s)", (*event, repr(error), CONSUMER))
        channel.basic_ack(method.delivery_tag)  # after the commit, so that a crash before it does not lose the event


while True:
    try:
        with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
            with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as connection:
                consume(db, connection)
    except (psycopg.OperationalError, pika.exceptions.AMQPError) as error:
        print(f"connecting again in 5 s: {error!r}", flush=True)
        time.sleep(5)
