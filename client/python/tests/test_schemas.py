from dataclasses import dataclass
from datetime import timedelta

import pydantic
import pytest

from quorate import errors


@dataclass
class Plain:
    count: int


@dataclass
class LaterPlain(Plain):
    note: str | None = None


class Model(pydantic.BaseModel):
    count: int


class LaterModel(Model):
    note: str | None = None


@pytest.mark.parametrize("kind", [Plain, Model])
def test_a_queue_refuses_what_its_type_cannot_read(client, kind):
    (queue := client.queue("q", kind)).create()
    schema_id = queue.enforce_schema()
    queue.publish(kind(count=1))
    with pytest.raises(errors.InvalidError) as raised:
        client.queue("q").publish({"count": "many"})
    assert raised.value.details["pointer"] == "/count"
    assert (queue.stats().length, queue.settings()["schema_id"]) == (1, schema_id)


@pytest.mark.parametrize(("old", "new"), [(Plain, LaterPlain), (Model, LaterModel)])
def test_old_and_new_programs_start_in_any_order(client, old, new):
    for kind in old, new, old:
        (queue := client.queue("q", kind)).create()
        queue.enforce_schema()
    client.queue("q", old).publish(old(count=1))
    client.queue("q", new).publish(new(count=1, note="n"))
    assert queue.stats().length == 2


def test_a_model_passes_its_own_schema(client):
    class Custom(pydantic.BaseModel):
        model_config = pydantic.ConfigDict(ser_json_timedelta="float", populate_by_name=True)
        name: str = pydantic.Field(pattern=r"^\w+$", validation_alias="Name")
        wait: timedelta

        @pydantic.computed_field
        def size(self) -> int:
            return len(self.name)

    (queue := client.queue("q", Custom)).create()
    queue.enforce_schema()
    queue.publish(Custom(name="Müller", wait=5))
    assert queue.stats().length == 1


def test_an_untyped_queue_needs_a_compatible_schema(client):
    (queue := client.queue("q")).create()
    with pytest.raises(errors.ConfigError):
        queue.enforce_schema()
    queue.enforce_schema({"type": "integer"})
    with pytest.raises(errors.IncompatibleSchemaError):
        queue.enforce_schema({"type": "string"})
