"""Charges each order at a payment service, and then writes its invoice. While that service is down, the events wait, and stay in order."""

import logging
import os
import urllib.error
import urllib.request

from consumer import Unavailable, consume

PAYMENTS_URL = os.getenv("PAYMENTS_URL", "http://localhost:8000/charges")


def charge(event):
    headers = {"Content-Type": "application/json", "Idempotency-Key": event.id}  # a rollback does not undo the call
    request = urllib.request.Request(PAYMENTS_URL, event.body, headers)
    try:
        urllib.request.urlopen(request, timeout=10).close()  # keep it below the consumer's timeout, or an outage costs attempts
    except urllib.error.HTTPError as error:
        if error.code in (429, 502, 503, 504):
            raise Unavailable(f"the payment service answers {error.code}") from error
        raise
    except OSError as error:
        raise Unavailable(f"the payment service does not answer: {error}") from error


def handle(db, event):
    order = event.json()
    charge(event)
    db.execute("INSERT INTO invoices (order_id, total) VALUES (%s, %s)", (order["id"], order["total"]))


logging.basicConfig(format="%(asctime)s %(message)s")
options = {
    "workers": int(os.getenv("WORKERS", 4)),
    "prefetch": int(os.getenv("PREFETCH", 2000)),
    "timeout": int(os.getenv("TIMEOUT_SECONDS", 20)),
}
if queue := os.getenv("QUEUE"):  # one of several queues behind the consistent-hash exchange billing
    consume("billing", ["1"], handle, exchange="billing", queue=queue, **options)
else:
    consume("billing", ["order.placed"], handle, **options)
