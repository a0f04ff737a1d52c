"""An HTTP endpoint whose responses a test decides."""

import json
import ssl
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from .postgres import free_port


@dataclass
class Request:
    headers: dict[str, str]
    body: bytes

    @property
    def value(self) -> Any:
        return json.loads(self.body)


@dataclass
class Response:
    status: int = 200
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


class Server(ThreadingHTTPServer):
    request_queue_size = 128


class Endpoint:
    """If `respond` returns `None`, the connection is closed without a response."""

    def __init__(self) -> None:
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}/hook"
        self.requests: list[Request] = []
        self.respond: Callable[[Request], Response | None] = lambda _: Response()
        self.probe: Callable[[], Response | None] = lambda: Response(405)
        self._server: Server | None = None

    def start(self, tls: ssl.SSLContext | None = None) -> None:
        endpoint = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                request = Request({name.lower(): value for name, value in self.headers.items()}, body)
                endpoint.requests.append(request)
                self.answer(endpoint.respond(request))

            def do_HEAD(self) -> None:
                self.answer(endpoint.probe())

            def answer(self, response: Response | None) -> None:
                if response is None:
                    return
                with suppress(OSError):  # the client may have given up
                    self.send_response(response.status)
                    for name, value in (
                        {"content-length": str(len(response.body))} | response.headers
                    ).items():
                        self.send_header(name, value)
                    self.end_headers()
                    self.wfile.write(response.body)

            def log_message(self, format: str, *_: Any) -> None:
                pass

        self._server = Server(("127.0.0.1", self.port), Handler)
        if tls:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        threading.Thread(target=self._server.serve_forever, args=[0.01], daemon=True).start()

    def stop(self) -> None:
        if server := self._server:
            self._server = None
            server.shutdown()
            server.server_close()
