"""Publishes the rows of an outbox table over HTTP."""

import os
import time
from http.client import HTTPException
from urllib.request import Request, urlopen

from common import sql

URL = os.environ["QUORATE_HTTP_URL"] + "/v1/queues/mails/messages"

while True:
    for row, body in sql("SELECT id, body FROM outbox ORDER BY id"):
        # Fix: a retry has the same key, and only gets the first response again.
        request = Request(URL, body.encode(), {"Idempotency-Key": f"outbox-{row}"})
        try:
            urlopen(request, timeout=10).close()
        except (OSError, HTTPException) as error:
            print(f"row {row} will be retried: {error}")
            break
        sql("DELETE FROM outbox WHERE id = ?", row)
    time.sleep(0.1)
