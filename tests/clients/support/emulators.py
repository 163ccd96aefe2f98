"""Azurite and fake-gcs-server, each behind a proxy that has the faults and the expiring tokens of the stand-ins.

The emulator answers the requests. The proxy keeps `objects` equal to the emulator's content, in both directions, so
that tests can look at objects and damage them. `scripts/test-stores` installs the programs.
"""

import http.client
import json
import os
import subprocess
import tempfile
import threading
from contextlib import closing
from urllib.parse import quote, urlencode

from support.azure_server import ACCOUNT, KEY, SAS, AzureConnection, AzureServer
from support.gcs_server import GcsConnection, GcsServer
from support.node import free_ports, until
from support.store_server import Answer, Connection, StoreServer


class Emulator:
    """The process of an emulator, which ends with the store's server."""

    def __init__(self, store: StoreServer, command: list[str], variables: dict[str, str]) -> None:
        self.store, self.lock, [self.port] = store, threading.Lock(), free_ports(1)
        #: The objects as the emulator has them.
        self.known: dict[str, bytes] = {}
        process = subprocess.Popen(
            [word.format(port=self.port) for word in command],
            cwd=store.resources.enter_context(tempfile.TemporaryDirectory()),
            env={"PATH": os.environ["PATH"]} | variables,
            stdout=subprocess.DEVNULL,
        )
        store.resources.enter_context(process)
        store.resources.callback(process.kill)

        def has_bucket() -> bool:
            assert process.poll() is None, f"{command[0]} has ended"
            try:
                self.create_bucket()
            except ConnectionError:
                return False
            return True

        try:
            until(f"{command[0]} has the bucket", has_bucket, 120)
        except BaseException:
            store.resources.close()
            raise

    def create_bucket(self) -> None:
        raise NotImplementedError

    def put(self, key: str, content: bytes) -> None:
        raise NotImplementedError

    def path_of(self, key: str) -> str:
        """The path by which an object is read or deleted."""
        raise NotImplementedError

    def ask(self, method: str, path: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> Answer:
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            own = ("connection", "keep-alive", "transfer-encoding", "date", "server")
            passed = {name.title(): value for name, value in response.getheaders() if name.lower() not in own}
            return response.status, response.read(), passed

    def forward(self, request: Connection, path: str, key: str, body: bytes) -> Answer:
        with self.lock:
            objects = dict(self.store.objects)
            for name in self.known.keys() - objects.keys():
                assert self.ask("DELETE", self.path_of(name))[0] < 300
            for name, content in objects.items():
                if self.known.get(name) != content:
                    self.put(name, content)
            self.known = objects
            answer = self.ask(request.command, path, body or None, dict(request.headers.items()))
            if request.command not in ("GET", "HEAD"):
                self.read_back(key)
            return answer

    def read_back(self, key: str) -> None:
        status, content, _ = self.ask("GET", self.path_of(key))
        assert status in (200, 404), content
        if status == 200:
            self.known[key] = self.store.objects[key] = bytes(content)
        elif self.known.pop(key, None) is not None:
            self.store.objects.pop(key, None)


class Azurite(Emulator):
    def __init__(self, store: StoreServer) -> None:
        address = ["--blobHost", "127.0.0.1", "--blobPort", "{port}"]
        command = ["azurite-blob", *address, "--inMemoryPersistence", "--disableTelemetry", "--silent"]
        super().__init__(store, command, {"AZURITE_ACCOUNTS": f"{ACCOUNT}:{KEY}"})

    def create_bucket(self) -> None:
        answer = self.ask("PUT", f"/{ACCOUNT}/{self.store.bucket}?restype=container&{urlencode(SAS)}")
        assert answer[0] == 201, answer

    def put(self, key: str, content: bytes) -> None:
        assert self.ask("PUT", self.path_of(key), content, {"x-ms-blob-type": "BlockBlob"})[0] == 201

    def path_of(self, key: str) -> str:
        return f"/{ACCOUNT}/{self.store.bucket}/{quote(key)}?{urlencode(SAS)}"


class AzuriteProxy(AzureServer):
    def __init__(self, seed: int = 0) -> None:
        super().__init__(seed, AzuriteConnection)
        self.emulator = Azurite(self)


class AzuriteConnection(AzureConnection):
    store: AzuriteProxy

    def carry_out(self, key: str, parameters: dict[str, str], body: bytes) -> Answer:
        path = self.path
        # Azurite checks signatures and SAS tokens itself, but takes bearer tokens only over HTTPS.
        if self.headers.get("Authorization", "").startswith("Bearer"):
            del self.headers["Authorization"]
            path += ("&" if parameters else "?") + urlencode(SAS)
        return self.store.emulator.forward(self, path, key, body)


class FakeGcs(Emulator):
    def __init__(self, store: StoreServer) -> None:
        address = ["-scheme", "http", "-host", "127.0.0.1", "-port", "{port}"]
        super().__init__(store, ["fake-gcs-server", *address, "-backend", "memory", "-log-level", "error"], {})

    def create_bucket(self) -> None:
        assert self.ask("POST", "/storage/v1/b", json.dumps({"name": self.store.bucket}).encode())[0] == 200

    def put(self, key: str, content: bytes) -> None:
        query = urlencode({"uploadType": "media", "name": key})
        assert self.ask("POST", f"/upload/storage/v1/b/{self.store.bucket}/o?{query}", content)[0] == 200

    def path_of(self, key: str) -> str:
        return f"/storage/v1/b/{self.store.bucket}/o/{quote(key, safe='')}?alt=media"


class FakeGcsProxy(GcsServer):
    """Unlike Google, the emulator appends a repeated chunk again. Such an upload must fail by its checksum."""

    def __init__(self, seed: int = 0) -> None:
        super().__init__(seed, FakeGcsConnection)
        self.emulator = FakeGcs(self)


class FakeGcsConnection(GcsConnection):
    store: FakeGcsProxy

    def carry_out(self, key: str, parameters: dict[str, str], body: bytes) -> Answer:  # noqa: ARG002
        return self.store.emulator.forward(self, self.path, key, body)
