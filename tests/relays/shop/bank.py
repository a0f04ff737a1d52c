"""An HTTP service that charges an order, and confirms the payment through the outbox."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
from database import URL, record
from standardwebhooks import Webhook

import quorate
from quorate import inbox, outbox

checkout = quorate.Client().workflow("checkout")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        order = Webhook(os.environ["QUORATE_PUSH_SECRET"]).verify(body, dict(self.headers))
        with psycopg.connect(URL) as connection:
            if inbox.claim(connection, self.headers["webhook-id"]):
                record(connection, "charged", order)
                outbox.signal(connection, checkout, f"o-{order['id']}", "paid", order["id"])
        self.send_response(204)
        self.end_headers()


ThreadingHTTPServer(("127.0.0.1", int(os.environ["BANK_PORT"])), Handler).serve_forever()
