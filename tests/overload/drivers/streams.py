"""HTTP/2 streams on a link. Client libraries cannot stop halfway through a message, or stop reading."""

import asyncio
from collections.abc import Iterable, Mapping

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes

from .base import Refused
from .link import Link

# So large that only the socket holds the node back, and that no window needs an update.
WINDOW = 2**30


class Stream:
    def __init__(self, session: "Session", number: int) -> None:
        self.session, self.number = session, number
        self.headers: dict[str, str] = {}
        self.unread = bytearray()
        self.ended = ""
        self.changed = asyncio.Event()

    def end(self, why: str) -> None:
        self.ended = self.ended or why
        self.changed.set()

    async def wait(self) -> None:
        if self.ended:
            raise Refused(f"{self.ended}: {self.headers.get('grpc-message', '')}")
        self.changed.clear()
        await self.changed.wait()

    async def send(self, parts: Iterable[bytes | memoryview], *, last: bool = False) -> None:
        """Stops early if the stream ends, so that the caller can read why."""
        state = self.session.state
        try:
            for whole in parts:
                part = memoryview(whole)
                while part and not self.ended:
                    room = min(state.local_flow_control_window(self.number), state.max_outbound_frame_size)
                    if room <= 0:
                        await self.wait()
                        continue
                    state.send_data(self.number, bytes(part[:room]))
                    part = part[room:]
                    await self.session.flush()
            if last and not self.ended:
                state.end_stream(self.number)
        except ProtocolError as error:
            raise Refused(repr(error)) from error
        await self.session.flush()

    async def read(self, count: int) -> bytes:
        while len(self.unread) < count:
            await self.wait()
        data = bytes(self.unread[:count])
        del self.unread[:count]
        return data

    async def read_all(self) -> bytes:
        while not self.ended:
            await self.wait()
        return bytes(self.unread)


class Session:
    def __init__(self, link: Link) -> None:
        self.link, self.state = link, H2Connection(H2Configuration(header_encoding="utf-8"))
        self.streams: dict[int, Stream] = {}
        self.sending = asyncio.Lock()
        self.ended = ""

    async def connect(self, address: str) -> None:
        await self.link.connect(address)
        self.state.initiate_connection()
        self.state.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: WINDOW})
        self.state.increment_flow_control_window(WINDOW)
        await self.flush()
        self.link.spawn(self.pump())

    async def flush(self) -> None:
        async with self.sending:
            await self.link.send(self.state.data_to_send())

    def open(self, method: str, path: str, headers: Mapping[str, str]) -> Stream:
        if self.ended:
            raise Refused(self.ended)
        number = self.state.get_next_available_stream_id()
        start = {":method": method, ":scheme": "http", ":authority": "localhost", ":path": path}
        try:
            self.state.send_headers(number, [*start.items(), *headers.items()])
        except ProtocolError as error:
            raise Refused(repr(error)) from error
        self.streams[number] = Stream(self, number)
        return self.streams[number]

    async def pump(self) -> None:
        try:
            while True:
                for event in self.state.receive_data(await self.link.receive()):
                    self.handle(event)
                await self.flush()
        except (OSError, ProtocolError) as error:
            self.ended = repr(error)
            for stream in self.streams.values():
                stream.end(self.ended)

    def handle(self, event: events.Event) -> None:
        stream = self.streams.get(getattr(event, "stream_id", 0))
        if isinstance(event, events.ConnectionTerminated):
            raise Refused(f"GOAWAY {event.error_code}")
        if stream is None:
            if isinstance(event, events.WindowUpdated | events.RemoteSettingsChanged):
                for waiting in self.streams.values():
                    waiting.changed.set()
            return
        if isinstance(event, events.ResponseReceived | events.TrailersReceived):
            stream.headers |= {str(name): str(value) for name, value in event.headers}
        elif isinstance(event, events.DataReceived):
            stream.unread += event.data
        elif isinstance(event, events.StreamEnded | events.StreamReset):
            stream.end(type(event).__name__)
        stream.changed.set()
