"""Shorthands for pika."""

import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

import pika
import pytest
from conformance.harness.common import PATIENCE, until
from pika.exceptions import AMQPError, ChannelClosedByBroker, ConnectionClosedByBroker


def unique(prefix: str = "t") -> str:
    return f"{prefix}.{uuid.uuid4().hex[:12]}"


def x(**arguments: Any) -> dict[str, Any]:
    """`x(max_length=1)` is `{"x-max-length": 1}`."""
    return {"x-" + name.replace("_", "-"): value for name, value in arguments.items()}


@contextmanager
def refused(code: int, phrase: str = "") -> Iterator[None]:
    """Codes from 500 must close the connection, and the others only the channel."""
    caught: Any
    with pytest.raises(ConnectionClosedByBroker if code >= 500 else ChannelClosedByBroker) as caught:
        yield
    assert caught.value.reply_code == code, caught.value
    assert phrase in caught.value.reply_text


class Message(NamedTuple):
    method: Any
    properties: Any
    body: str

    @property
    def tag(self) -> int:
        return int(self.method.delivery_tag)


def bodies(messages: list[Message]) -> str:
    return "".join(message.body for message in messages)


class Client:
    """A connection with one channel, in confirm or transaction mode."""

    def __init__(
        self, port: int, user: str = "guest", password: str = "guest", tx: bool = False, **options: Any
    ) -> None:
        options |= {"heartbeat": 0, "socket_timeout": PATIENCE, "stack_timeout": PATIENCE}
        options["credentials"] = pika.PlainCredentials(user, password)
        self.connection = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port, **options))
        self.tx = tx
        self.reopen()

    def reopen(self) -> None:
        self.channel: Any = self.connection.channel()
        if self.tx:
            self.channel.tx_select()
        else:
            self.channel.confirm_delivery()

    def close(self) -> None:
        with suppress(AMQPError):
            self.connection.close()

    def queue(self, name: str = "", **arguments: Any) -> str:
        name = name or unique()
        self.channel.queue_declare(name, durable=True, arguments=x(**arguments))
        return name

    def exchange(self, kind: str, **options: Any) -> str:
        self.channel.exchange_declare(name := unique(), kind, **options)
        return name

    def bound(self, exchange: str, key: str = "", arguments: dict[str, Any] | None = None) -> str:
        self.channel.queue_bind(queue := self.queue(), exchange, key, arguments)
        return queue

    def reject(self, queue: str) -> None:
        """Rejects the next message, without a requeue."""
        self.channel.basic_reject(self.next(queue).tag, requeue=False)

    def publish(self, key: str, letters: str, exchange: str = "", **properties: Any) -> None:
        """Publishes one message for each letter."""
        for letter in letters:
            self.channel.basic_publish(exchange, key, letter, pika.BasicProperties(**properties))

    def get(self, queue: str, auto_ack: bool = False) -> Message | None:
        method, properties, body = self.channel.basic_get(queue, auto_ack)
        return Message(method, properties, body.decode()) if method else None

    def next(self, queue: str) -> Message:
        message: Message = until(f"a message in {queue}", lambda: self.get(queue))
        return message

    def drain(self, queue: str) -> str:
        return bodies(list(iter(lambda: self.get(queue, auto_ack=True), None)))

    def ready(self, queue: str) -> int:
        return int(self.channel.queue_declare(queue, passive=True).method.message_count)

    def exists(self, queue: str) -> bool:
        try:
            self.ready(queue)
        except ChannelClosedByBroker as error:
            self.reopen()
            return error.reply_code != 404
        return True

    def consume(self, queue: str, **options: Any) -> list[Message]:
        """Returns a list that grows during `wait`."""
        inbox: list[Message] = []

        def receive(_: Any, method: Any, properties: Any, body: bytes) -> None:
            inbox.append(Message(method, properties, body.decode()))

        self.channel.basic_consume(queue, receive, **options)
        return inbox

    def wait(self, inbox: list[Any], count: int = 1) -> list[Any]:
        deadline = time.monotonic() + PATIENCE
        self.connection.process_data_events(0)
        while len(inbox) < count:
            assert time.monotonic() < deadline, f"expected {count}: {inbox}"
            self.connection.process_data_events(1)
        return inbox
