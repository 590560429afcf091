"""The benchmark's consumer in Python; see main.go. The benchmark copies consumer.py beside it."""

import logging
import os
import time
import urllib.error
import urllib.request

from consumer import Unavailable, consume

NAME = os.environ["NAME"]


def handle(db, event):
    if event.type == "sleep":
        time.sleep(0.1)
    elif event.type == "fail":
        time.sleep(1)
        raise RuntimeError("this event always fails")
    elif event.type == "call":
        try:
            urllib.request.urlopen(os.environ["SERVICE_URL"]).close()
        except urllib.error.HTTPError as error:
            raise Unavailable(f"the service answers {error.code}") from error
        db.execute("INSERT INTO effects (consumer, event_id) VALUES (%s, %s)", (NAME, event.id))


logging.basicConfig(format="%(asctime)s %(message)s")
options = {"workers": int(os.environ["WORKERS"])} if os.getenv("WORKERS") else {}
consume(NAME, ["#"], handle, exchange=os.environ["EXCHANGE"], **options)
