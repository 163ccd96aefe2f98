"""The base of the object stores for tests: one bucket in memory, on the loopback address, with faults on demand.

A test may read and change `objects` at any time.
"""

import contextlib
import hashlib
import json
import random
import re
import secrets
import tempfile
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self
from urllib.parse import parse_qsl

PAGE_ENTRIES = 50
TOKEN_SECONDS = 2

Answer = tuple[int, bytes | memoryview, dict[str, str]]


def md5(content: bytes) -> bytes:
    return hashlib.md5(content, usedforsecurity=False).digest()


class StoreServer:
    """Serves while it is entered, as a context manager."""

    bucket = "bucket"
    #: The scheme of a backup's location.
    scheme: str

    def __init__(self, connection: type["Connection"], seed: int) -> None:
        self.objects: dict[str, bytes] = {}
        #: The times of the objects, in seconds since 1970.
        self.modified: dict[str, float] = {}
        #: The parts of unfinished uploads, by the ids of these.
        self.uploads: dict[str, dict[Any, bytes]] = {}
        #: The method and the key of each request that is not refused. Google's uploads count as PUT.
        self.requests: list[tuple[str, str]] = []
        self.random = random.Random(seed)
        self.faults()
        self.resources = contextlib.ExitStack()
        self.server = ThreadingHTTPServer(("127.0.0.1", 0), lambda *args: connection(self, *args))
        self.server.socket.listen(128)
        self.url = f"http://127.0.0.1:{self.server.server_port}"

    def __enter__(self) -> Self:
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.faults(away=True)
        self.server.shutdown()
        self.server.server_close()
        self.resources.close()

    def faults(self, delay: float = 0.0, busy: float = 0.0, lost: float = 0.0, away: bool = False) -> None:
        """Each request takes `delay` seconds. The share `busy` gets 503, and the share `lost` is carried out without an
        answer. A store that is `away` closes each connection at once."""
        self.delay, self.busy, self.lost, self.away = delay, busy, lost, away

    def properties(self, chunk_size: int = 4 << 20, prefix: str = "") -> dict[str, str]:
        """The settings by which a node keeps its copies here."""
        own = {"chunk.size": str(chunk_size), "key.prefix": prefix}
        own |= {f"storage.{key}": value for key, value in self.storage_settings().items()}
        plug_in = {"remote.log.storage.manager.class.name": "io.aiven.kafka.tieredstorage.RemoteStorageManager"}
        return plug_in | {f"rsm.config.{key}": value for key, value in own.items()}

    def storage_settings(self) -> dict[str, str]:
        """The settings after `rsm.config.storage.`."""
        raise NotImplementedError

    def environment(self) -> dict[str, str]:
        """The variables by which a tool finds this store."""
        raise NotImplementedError

    def reports_since(self, asked: int) -> int:
        """How many reports on shared objects were written after the first `asked` requests."""
        return sum(method == "PUT" and "/reports/" in key for method, key in self.requests[asked:])

    def write(self, key: str, content: bytes) -> None:
        self.objects[key], self.modified[key] = content, time.time()

    def page(self, prefix: str, after: str) -> tuple[dict[str, int], list[str], str]:
        """A page of a folder: the sizes of its objects, its folders, and its last name if more follow."""
        entries: dict[str, int | None] = {}
        objects = dict(self.objects)
        # A long life has thousands of objects, of which most are in other folders or on earlier pages.
        for key in [key for key in objects if key > after and key.startswith(prefix)]:
            name, slash, _ = key[len(prefix) :].partition("/")
            entries[prefix + name + slash] = None if slash else len(objects[key])
        names = sorted(name for name in entries if name > after)
        sizes = {name: size for name in names[:PAGE_ENTRIES] if (size := entries[name]) is not None}
        folders = [name for name in names[:PAGE_ENTRIES] if name not in sizes]
        return sizes, folders, names[PAGE_ENTRIES - 1] if len(names) > PAGE_ENTRIES else ""

    def time_of(self, key: str) -> str:
        return time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(self.modified.get(key, 0)))


class ExpiringToken:
    """A bearer token in a file. Every few seconds the file gets the next one, and the one before the last expires."""

    def __init__(self, resources: contextlib.ExitStack) -> None:
        self.file = Path(resources.enter_context(tempfile.TemporaryDirectory()), "token.json")
        self.lock, self.valid = threading.RLock(), list[str]()
        #: The number of requests that came with another token.
        self.refusals = 0
        self.renew(kept=0)

    def renew(self, kept: int) -> None:
        """Writes the next token. So many earlier ones stay valid."""
        with self.lock:
            self.valid, self.renewal = [secrets.token_hex(), *self.valid[:kept]], time.monotonic() + TOKEN_SECONDS
            new = self.file.with_suffix(".new")
            new.write_text(json.dumps({"access_token": self.valid[0]}))
            new.rename(self.file)

    def accepts(self, authorization: str) -> bool:
        with self.lock:
            is_valid = authorization.removeprefix("Bearer ") in self.valid
            if not is_valid:
                # The client gets time to come back with the file's token.
                self.refusals, self.renewal = self.refusals + 1, time.monotonic() + TOKEN_SECONDS
            elif time.monotonic() > self.renewal:
                self.renew(kept=1)
            return is_valid


class Connection(BaseHTTPRequestHandler):
    """A subclass speaks the protocol of one store."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def __init__(self, store: StoreServer, *args: Any) -> None:
        self.store = store
        super().__init__(*args)

    def log_message(self, format: str, *args: object) -> None:
        pass

    def handle(self) -> None:
        # Tests kill nodes.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def key(self, path: str, parameters: dict[str, str]) -> str:
        """The key of the request's object; empty for a request to the bucket."""
        raise NotImplementedError

    def busy(self) -> Answer:
        raise NotImplementedError

    def refusal(self, path: str, parameters: dict[str, str], body: bytes) -> Answer | None:
        """The error for a wrong bucket, wrong credentials or a wrong checksum."""
        raise NotImplementedError

    def carry_out(self, key: str, parameters: dict[str, str], body: bytes) -> Answer:
        raise NotImplementedError

    def serve(self) -> None:
        store, length = self.store, int(self.headers.get("Content-Length", 0))
        body = b"" if store.away else self.rfile.read(length)
        if store.away or len(body) < length:
            self.close_connection = True
            return
        path, _, query = self.path.partition("?")
        parameters = dict(parse_qsl(query, keep_blank_values=True))
        key = self.key(path, parameters)
        refusal = self.refusal(path, parameters, body)
        if not refusal:
            store.requests.append(("PUT" if "uploadType" in parameters else self.command, key))
        time.sleep(store.delay)
        answer = self.busy() if store.random.random() < store.busy else refusal or self.carry_out(key, parameters, body)
        if store.random.random() < store.lost:
            self.close_connection = True
            return
        status, content, headers = answer
        self.send_response(status)
        for name, value in {"Content-Length": str(len(content)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

    def download(self, content: bytes, headers: dict[str, str]) -> Answer | None:
        """The object, or the range that the request asks for; none if that is beyond its end."""
        wanted = re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers.get("Range", ""))
        if not wanted:
            return 200, content, headers
        first, last = int(wanted[1]), min(int(wanted[2]), len(content) - 1)
        if first > last:
            return None
        sent = {"Content-Range": f"bytes {first}-{last}/{len(content)}"}
        return 206, memoryview(content)[first : last + 1], headers | sent
