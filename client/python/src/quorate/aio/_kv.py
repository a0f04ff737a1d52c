"""The key-value store."""

import builtins
from collections.abc import AsyncIterator, Iterable

from .._link import Link
from .._results import Entry
from .._wire import SECONDS_MAX, integer, millis, optional_moment, text
from ..options import Duration
from ._producer import listed
from ._worker import Transaction


class KV:
    """The namespace's key-value store. Transactions write it together with messages."""

    def __init__(self, link: Link) -> None:
        self._link = link

    async def get(self, key: str) -> Entry | None:
        """Returns `None` if the key does not exist."""
        return (await self.get_many([key])).get(key)

    async def get_many(self, keys: Iterable[str]) -> dict[str, Entry]:
        """Returns the keys that exist, from one snapshot."""
        names = [text("key", key) for key in listed(keys)]
        return {entry.key: entry for entry in (await self._read(get=names))[0]} if names else {}

    async def list(self, prefix: str = "") -> AsyncIterator[Entry]:
        """Iterates in the order of the keys. It reads a page at a time, so it is not a snapshot."""
        after, more = "", True
        while more:
            entries, more = await self._read(list={"prefix": text("prefix", prefix), "after": after})
            for entry in entries:
                after = entry.key
                yield entry

    async def wait(self, key: str, version: int = 0, *, timeout: Duration | None = None) -> Entry | None:
        """Returns the current entry once its version differs (0 means absent), or after `timeout`."""
        limit = millis("timeout", SECONDS_MAX if timeout is None else timeout)
        wait = {"key": text("key", key), "version": str(integer("version", version)), "timeout_ms": limit}
        entries, _ = await self._read(wait=wait)
        return entries[0] if entries else None

    async def put(self, key: str, value: object, *, ttl: Duration | None = None) -> int:
        """Stores bytes as they are, and anything else as JSON. Returns the new version."""
        return (await Transaction(self._link).put(key, value, ttl=ttl).commit()).versions[0]

    async def delete(self, key: str) -> None:
        """Deletes the key if it exists."""
        await Transaction(self._link).delete(key).commit()

    async def _read(self, **read: object) -> tuple[builtins.list[Entry], bool]:
        page, data = await self._link.call("kv", read)
        entries = []
        for it in page["entries"]:
            expires = optional_moment(it["expires_ms"])
            entries.append(Entry(it["key"], data[slice(*it["value"])], int(it["version"]), expires))
        return entries, page["more"]
