"""Sends tasks to a Celery worker, directly and through the outbox, and prints the results."""
import os, subprocess, sys

import celery, psycopg

app = celery.Celery(broker=os.environ["AMQP_URL"], backend="rpc://")
app.conf.task_routes = {"bill": {"queue": "tasks"}}


@app.task(name="bill", bind=True)
def bill(self, order, total):
    assert self.request.delivery_info["priority"] == 5 and self.request.properties["expiration"] == "3600000", self.request
    return f"billed {order}: {total}"


import kombu
from psycopg.types.json import Jsonb

class OutboxProducer(kombu.Producer):
    def __init__(self, broker, conn):
        super().__init__(broker, auto_declare=False)
        self.conn = conn

    def publish(self, body, exchange, routing_key, serializer, headers, **options):
        content_type, encoding, data = kombu.serialization.dumps(body, serializer)
        properties = {name: options[name] for name in ("correlation_id", "reply_to", "priority") if options.get(name)}
        properties["content_encoding"] = encoding
        if options.get("expiration") is not None:
            properties["expiration"] = int(options["expiration"] * 1000)
        self.conn.execute(
            """SELECT outbox.enqueue('task', %s, %s, null, payload_bytes => %s, content_type => %s,
                 exchange => %s, routing_key => %s, headers => %s, properties => %s)""",
            (headers["id"], headers["task"], data.encode() if isinstance(data, str) else data, content_type,
             getattr(exchange, "name", exchange), routing_key, Jsonb(headers), Jsonb(properties)))


def before():
    result = bill.apply_async(["42"], {"total": 99}, priority=5, expires=3600)
    return result


def after(conn):
    with conn.transaction(), app.pool.acquire(block=True) as broker:
        result = bill.apply_async(["42"], {"total": 99}, priority=5, expires=3600, producer=OutboxProducer(broker, conn))
    return result


def enqueue_while_rabbitmq_is_down(conn):
    with conn.transaction(force_rollback=True):
        bill.apply_async(["43", 1], ignore_result=True, producer=OutboxProducer(kombu.Connection("amqp://127.0.0.1:1"), conn))


if __name__ == "__main__":
    worker = subprocess.Popen(
        [sys.executable, "-m", "celery", "--app=with_celery", "worker", "--queues=tasks", "--pool=solo",
         "--without-mingle", "--without-gossip"],
        stdout=sys.stderr)
    try:
        with psycopg.connect(os.environ["DATABASE_URL"]) as conn:
            enqueue_while_rabbitmq_is_down(conn)
            print(before().get())
            print(after(conn).get())
    finally:
        worker.kill()
        worker.wait()
