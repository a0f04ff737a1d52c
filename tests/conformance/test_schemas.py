"""A queue with a schema refuses other bodies."""

import json

from harness.common import pick
from harness.driver import fails, publish
from harness.entries import Needs, everywhere

SCHEMA = {"properties": {"count": {"type": "integer"}}}


def queue_with_schema(layout):
    cluster = layout.cluster
    body = json.dumps({"schemaType": "JSON", "schema": json.dumps(SCHEMA)})
    with layout.healthy():
        path = f"/registry/{layout.namespace}/subjects/counts/versions"
        status, answer = cluster.leader().request("POST", path, body, cluster.headers)
        assert status == 200, answer
        return layout.queue(schema_id=json.loads(answer)["id"])


@everywhere(quota=Needs("publish"))
def test_a_refusal_names_the_queue_and_the_field(layout, client):
    queue = queue_with_schema(layout)
    values = [{"count": 1}, {"count": "many"}, {"count": 2}]
    with fails("INVALID") as error:
        client.publish(queue, values[1])
    assert pick(error["details"], "queue", "pointer") == (queue.name, "/count")
    client.publish(queue, values[0])
    client.publish(queue, values[2])
    assert queue.values() == [values[0], values[2]]


@everywhere(quota=Needs("commit"))
def test_a_transaction_with_an_invalid_body_stores_nothing(layout, client):
    queue = queue_with_schema(layout)
    with fails("INVALID") as error:
        client.commit(publish(queue, {"count": 1}), publish(queue, {"count": "many"}))
    assert pick(error["details"], "index", "pointer") == ("1", "/count")
    client.commit(publish(queue, {"count": 2}))
    assert queue.values() == [{"count": 2}]
