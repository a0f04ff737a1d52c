"""The commands and the SQL of the manual work as they are written."""

import os
import re
import subprocess
from pathlib import Path

from conformance.harness.common import until
from standardwebhooks import Webhook


def blocks(page, language):
    text = (Path(__file__).parents[2] / "docs" / page).read_text()
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


def test_a_row_reaches_the_endpoint(commands, postgres, endpoint):
    database = postgres.create_database()
    commands.create("orders")
    insert, inspect = blocks("outbox.md", "sql")
    (outbox,), (push,) = blocks("outbox.md", "sh"), blocks("push.md", "sh")
    outbox = outbox.replace("postgres://shop@localhost/shop", database.url)
    push = push.replace("https://shop.example/hooks/orders", endpoint.url)
    options = {"cwd": commands.home, "env": commands.environment | {"PATH": os.environ["PATH"]}}
    for script in [outbox, push]:
        prepare, run = script.splitlines()
        subprocess.run(prepare, shell=True, check=True, **options)
        process = commands.enter_context(subprocess.Popen(f"exec {run}", shell=True, **options))
        commands.callback(process.terminate)
    database.sql(insert)
    (request,) = until("the request", lambda: endpoint.requests)
    secret = (commands.home / "webhook.secret").read_text().strip()
    assert Webhook(secret).verify(request.body, request.headers) == {"item": "tea"}
    assert database.sql(inspect) == []
