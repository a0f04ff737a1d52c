"""Each row of the outbox is published once."""

import time

import quorate
from common import expect, sql

MAILS = [f"mail {number:02}" for number in range(20)]

for mail in MAILS:
    sql("INSERT INTO outbox (body) VALUES (?)", mail)
while sql("SELECT id FROM outbox"):
    time.sleep(0.1)

with quorate.Client() as client:
    published = [message.value for message in client.queue("mails", str).read("earliest")]
expect("mails", sorted(published), MAILS)
