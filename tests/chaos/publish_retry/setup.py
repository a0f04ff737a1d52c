import quorate
from common import sql

sql("CREATE TABLE outbox (id INTEGER PRIMARY KEY AUTOINCREMENT, body TEXT)")
with quorate.Client() as client:
    client.queue("mails").create()
