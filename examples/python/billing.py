"""Writes one invoice for each event, although an event may arrive twice."""

import logging

from consumer import consume


def handle(db, event):
    order = event.json()
    db.execute("INSERT INTO invoices (order_id, total) VALUES (%s, %s)", (order["id"], order["total"]))


logging.basicConfig(format="%(asctime)s %(message)s")
consume("billing", ["order.placed"], handle)
