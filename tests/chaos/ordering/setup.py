from common import sql

sql("CREATE TABLE orders (id INTEGER PRIMARY KEY, status TEXT DEFAULT 'placed')")
sql("INSERT INTO orders (id) VALUES (1), (2), (3), (4), (5)")
