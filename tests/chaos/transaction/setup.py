import quorate
from common import sql

sql("CREATE TABLE reservations (order_id INTEGER PRIMARY KEY)")
with quorate.Client() as client:
    client.queue("orders").create()
    client.queue("shipments").create()
