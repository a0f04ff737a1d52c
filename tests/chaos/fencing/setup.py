import quorate
from common import sql

sql("CREATE TABLE prices (item TEXT PRIMARY KEY, cents INTEGER, token INTEGER DEFAULT 0)")
sql("INSERT INTO prices (item) VALUES ('book'), ('lamp'), ('pen')")
with quorate.Client() as client:
    client.queue("prices").create(order="key")
