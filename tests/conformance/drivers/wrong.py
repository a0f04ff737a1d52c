"""Wraps a correct driver and adds one bug. Usage: wrong.py BUG COMMAND..."""

import json
import subprocess
import sys
import threading
from queue import SimpleQueue

inner = subprocess.Popen(sys.argv[2:], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
answers, ahead = SimpleQueue(), []


def write(stream, value):
    stream.write(json.dumps(value) + "\n")
    stream.flush()


def relay():
    for value in map(json.loads, inner.stdout):
        if "ok" in value or "error" in value:
            answers.put(value)
        else:
            write(sys.stdout, value)


def call(command):
    write(inner.stdin, command)
    return answers.get()


def drops_publish(command):
    """Drops the last message of a batch, and invents a plausible receipt."""
    if command["op"] != "publish" or len(command["messages"]) < 2:
        return call(command)
    results = call(command | {"messages": command["messages"][:-1]})["ok"]
    return {"ok": [*results, results[-1] | {"position": results[-1].get("position", 0) + 1}]}


def reads_ahead(command):
    """Keeps one message in a buffer of its own, from which a retry does not remove it."""
    if command["op"] != "next":
        return call(command)
    if ahead:
        return ahead.pop()
    answer, following = call(command), call(command | {"wait_ms": 5000})
    if following.get("ok"):
        ahead.append(following)
    return answer


def hides_stale(command):
    """Reports a repeated or stale settle as successful."""
    answer = call(command)
    is_stale = answer.get("error", {}).get("reason") == "STALE_LEASE"
    return {"ok": None} if command["op"] == "settle" and is_stale else answer


bug = {"drops-publish": drops_publish, "reads-ahead": reads_ahead, "hides-stale": hides_stale}[sys.argv[1]]
threading.Thread(target=relay, daemon=True).start()
write(inner.stdin, json.loads(sys.stdin.readline()))
for line in sys.stdin:
    write(sys.stdout, bug(json.loads(line)))
inner.stdin.close()
sys.exit(inner.wait())
