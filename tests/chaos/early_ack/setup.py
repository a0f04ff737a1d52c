from common import sql

sql("CREATE TABLE invoices (order_id INTEGER PRIMARY KEY)")
