import quorate
from common import sql

sql("CREATE TABLE charges (order_id INTEGER, cents INTEGER, idempotency_key TEXT UNIQUE)")
with quorate.Client() as client:
    client.queue("orders").create()
