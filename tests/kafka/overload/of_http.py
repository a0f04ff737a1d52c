"""The HTTP requests whose bodies have arrays or maps, from the OpenAPI document."""

import http.client
import json
import pathlib
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from typing import Any

from .shapes import Field, Names, arrays
from .stage import Request, Stage

DOCUMENT = json.loads((pathlib.Path(__file__).parents[3] / "node/protocols/http/openapi.json").read_text())
VALUES: dict[str, Any] = {
    "queue": lambda it: Names([it.queue]),
    "lease": lambda it: Names(it.leases, lambda nth: f"{it.queue}/default:{100_000 + nth}:1"),
    "positions": lambda it: it.parked,
    "take_parked.position": lambda it: it.parked,
    "id": lambda it: Names([it.named("id", 128)]),
    "cancel.id": lambda it: it.ids,
    "body": "body",
    "name": Names(["name"]),
    "value": "value",
    "routes": Names(["route"]),
    "put.key": lambda it: Names([it.key]),
    "require.key": Names(["absent"]),
    "require.version": 0,
    "require.queue": None,
    "require.lease": None,
    "cron": "0 0 1 1 *",
    "put_schedule.id": None,
    "specversion": "1.0",
    "source": "source",
    "type": "type",
    "namespace": lambda it: it.name,
    "pattern": Names(["q"]),
    "permissions": "peek",
}


def field_of(name: str, schema: Any) -> Field:
    if "$ref" in schema:
        return field_of(name, DOCUMENT["components"]["schemas"][schema["$ref"].rpartition("/")[2]])
    if "oneOf" in schema:
        return field_of(name, [it for it in schema["oneOf"] if it.get("type") != "null"][-1])
    if "items" in schema:
        return replace(field_of(name, schema["items"]), is_array=True)
    if "properties" in schema:
        children = (
            replace(field_of(key, it), default=key in schema.get("required", ()) or None)
            for key, it in schema["properties"].items()
        )
        return Field(name, "object", children=tuple(children))
    if isinstance(value := schema.get("additionalProperties"), dict):
        return Field(name, "map", True, (Field("name", "string"), field_of("value", value)))
    return Field(name, "string" if "string" in schema.get("type", "") else "other")


class HttpRequest(Request):
    values = VALUES
    counts = (60, 250, 1000)

    def __init__(self, root: Field, method: str, template: str, content_type: str) -> None:
        self.root, self.method, self.template, self.content_type = root, method, template, content_type
        self.bytes_max = (24 if root.name.startswith(("publish", "transact")) else 1) << 20

    def __str__(self) -> str:
        return "HTTP"

    def scalar(self, field: Field, value: Any) -> bytes:
        return json.dumps(value).encode()

    def prefix(self, parent: Field, field: Field) -> bytes:
        return b"" if parent.kind == "map" else f'"{field.name}":'.encode()

    def structure(self, field: Field, members: Sequence[bytes]) -> bytes:
        return b":".join(members) if field.kind == "map" else b"{%s}" % b",".join(members)

    def array(self, field: Field, items: Sequence[bytes]) -> bytes:
        return (b"{%s}" if field.kind == "map" else b"[%s]") % b",".join(items)

    def send(self, stage: Stage, body: bytes) -> str:
        names = {"queue": stage.queue, "subscription": "default", "subject": "subject"}
        names |= {"user": stage.user_name} if "{user}" in self.template else {}
        # A PUT creates what its path ends with.
        template = (
            f"{self.template.rpartition('/')[0]}/{stage.name}" if self.method == "PUT" else self.template
        )
        query = "" if "/users/" in template else f"?namespace={stage.name}"
        headers = stage.cluster.headers | {"Content-Type": self.content_type}
        headers |= {"Idempotency-Key": "key"} if self.root.name == "transact" else {}
        with closing(http.client.HTTPConnection(stage.node.http)) as link:
            try:
                link.request(self.method, template.format_map(names) + query, body, headers)
                response = link.getresponse()
                answer = response.read()
            except ConnectionError:
                return "closed"
        return "" if response.status < 300 else f"{response.status} {answer[:300]!r}"


def requests() -> Iterator[HttpRequest]:
    for template, operations in DOCUMENT["paths"].items():
        for method, operation in operations.items():
            for content_type, body in operation.get("requestBody", {}).get("content", {}).items():
                root = field_of(operation["operationId"], body.get("schema", {}))
                if root.name == "put_workflow":  # it shares the schema of queues, but refuses any filter
                    root = replace(root, children=tuple(it for it in root.children if it.name != "filter"))
                if any(arrays((root,))):
                    yield HttpRequest(root, method.upper(), template, content_type)
