"""A stand-in for Kafka Connect, from which a capture can take a connector over."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any


class Connect(HTTPServer):
    """The REST interface of a Connect with one connector, which never writes."""

    def __init__(self, settings: dict[str, str]) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.settings, self.state = settings, "STOPPED"
        self.offsets: dict[str, Any] = {"offsets": []}
        # The next request for this resource is carried out, but gets an error.
        self.failing = ""

    def answer(self, method: str, resource: str, body: bytes) -> Any:
        if method == "PUT":
            self.state = {"stop": "STOPPED", "resume": "RUNNING", "pause": "PAUSED"}[resource]
        elif method == "PATCH":
            self.offsets = json.loads(body)
        tasks = [] if self.state == "STOPPED" else [{"state": self.state}]
        status = {"connector": {"state": self.state}, "tasks": tasks}
        return {"config": self.settings, "status": status, "offsets": self.offsets}.get(resource, {})


class Request(BaseHTTPRequestHandler):
    server: Connect

    def log_message(self, format: str, *args: object) -> None:
        pass

    def do_GET(self) -> None:
        resource = self.path.rsplit("/", 1)[1]
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        answer = json.dumps(self.server.answer(self.command, resource, body)).encode()
        fails = self.server.failing == f"{self.command} {resource}"
        if fails:
            self.server.failing = ""

        self.send_response(500 if fails else 200)
        self.send_header("Content-Length", str(len(answer)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(answer)

    def do_PUT(self) -> None:
        self.do_GET()

    def do_PATCH(self) -> None:
        self.do_GET()
