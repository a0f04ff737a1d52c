"""A stand-in for the Docker API, through which aio-pika's suite starts and stops its brokers."""

import json
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from conformance.harness.cluster import Cluster

from .broker import running, running_with_tls


class Containers:
    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.clusters: dict[str, Cluster] = {}
        self.tls, _ = stack.enter_context(running_with_tls())

    def answer(self, path: str, body: Any) -> Any:
        match path.split("/")[1:] + body.get("Cmd", []):
            case ["containers", "create"]:
                name = str(len(self.clusters))
                self.clusters[name] = self.stack.enter_context(running(1))
                return {"Id": name}
            case ["containers", name, "json"]:
                nodes = {"5672/tcp": self.clusters[name].nodes[0], "5671/tcp": self.tls}
                ports = {port: [{"HostPort": node.port}] for port, node in nodes.items()}
                return {"NetworkSettings": {"Ports": ports}}
            case ["containers", name, *_, "start" | "start_app"]:
                self.clusters[name].heal()
            case ["containers", name, *_, "kill" | "stop_app" as action]:
                [node] = self.clusters[name].nodes
                if action == "stop_app":
                    node.process.terminate()
                    node.process.wait()
                node.kill()
        return {"Id": "done", "Running": False, "ExitCode": 0}


@contextmanager
def docker_host() -> Iterator[str]:
    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            answer = containers.answer(self.path, json.loads(body or "{}"))
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(answer).encode())

        do_GET = do_POST = do_DELETE = answer

    with HTTPServer(("127.0.0.1", 0), Handler) as server, ExitStack() as stack:
        containers = Containers(stack)
        threading.Thread(target=server.serve_forever).start()
        stack.callback(server.shutdown)
        yield f"tcp://127.0.0.1:{server.server_port}"
