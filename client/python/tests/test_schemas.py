from dataclasses import dataclass

import pydantic
import pytest

from quorate import errors


@dataclass
class Plain:
    count: int


class Model(pydantic.BaseModel):
    count: int


@pytest.mark.parametrize("kind", [Plain, Model])
def test_a_queue_refuses_what_its_type_cannot_read(client, kind):
    queue = client.queue("q", kind)
    schema_id = queue.register_schema()
    assert queue.register_schema() == schema_id
    queue.create(schema_id=schema_id)
    queue.publish(kind(count=1))
    with pytest.raises(errors.InvalidError) as raised:
        client.queue("q").publish({"count": "many"})
    assert raised.value.details["pointer"] == "/count"
    assert (queue.stats().length, queue.settings()["schema_id"]) == (1, schema_id)


def test_an_untyped_queue_needs_a_compatible_schema(client):
    queue = client.queue("q")
    with pytest.raises(errors.ConfigError):
        queue.register_schema()
    queue.register_schema({"type": "integer"})
    with pytest.raises(errors.IncompatibleSchemaError):
        queue.register_schema({"type": "string"})
