"""The readers of Iceberg tables, a catalog outside of the cluster, and a proxy that loses answers."""

import contextlib
import http.client
import importlib.resources
import json
import os
import random
import threading
from collections.abc import Iterator, Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import duckdb
from botocore.awsrequest import AWSRequest
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import ServiceUnavailableError

from support import apache_kafka
from support.node import until
from support.web import Web, tool

# Without this, pyarrow asks the machine's cloud for a region.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
CORE = "org.apache.iceberg:iceberg-core:1.10.1"
CATALOG = (CORE, f"{CORE}:tests", "org.eclipse.jetty:jetty-servlet:11.0.26")
Row = dict[str, Any]


def extensions() -> list[str]:
    """The files of DuckDB's extensions in their Python packages, so that it downloads none."""
    packages = [importlib.resources.files(f"duckdb_extension_{name}") for name in ("avro", "httpfs", "iceberg")]
    return [str(file) for package in packages for file in Path(str(package)).rglob("*.duckdb_extension")]


def install_extensions(home: Path) -> None:
    with duckdb.connect(config={"extension_directory": str(home / ".duckdb/extensions")}) as connection:
        for file in extensions():
            connection.install_extension(file)


def in_order(rows: list[Row]) -> list[Row]:
    return sorted(rows, key=lambda row: (row["_kafka"]["partition"], row["_kafka"]["offset"]))


class Readers:
    """pyiceberg and DuckDB at a catalog. `s3` has the store's variables. A password is its user's name."""

    def __init__(self, uri: str, s3: Mapping[str, str] | None = None, user: str = "") -> None:
        self.uri, self.s3, self.login = uri, s3, Web(0, user and f"{user}:{user}").login
        basic = {"type": "basic", "basic": {"username": user, "password": user}}
        settings: dict[str, Any] = {"auth": basic if user else {"type": "noop"}}
        if s3:
            settings |= {"s3.endpoint": s3["AWS_ENDPOINT_URL"], "s3.region": s3["AWS_REGION"]}
            settings["s3.access-key-id"] = s3["AWS_ACCESS_KEY_ID"]
            settings["s3.secret-access-key"] = s3["AWS_SECRET_ACCESS_KEY"]
        self.catalog = RestCatalog("lake", uri=uri, **settings)

    def table(self, name: str) -> Any:
        return self.catalog.load_table(f"kafka.{name}")

    def rows(self, name: str) -> list[Row]:
        return in_order(self.table(name).scan().to_arrow().to_pylist())

    def until_table(self, name: str, count: int) -> Any:
        """A table, once it has so many rows."""

        def has_enough() -> bool:
            try:
                snapshot = self.catalog.table_exists(f"kafka.{name}") and self.table(name).current_snapshot()
            except ServiceUnavailableError:  # It is being filled again.
                return False
            return bool(snapshot and int(snapshot.summary["total-records"]) >= count)

        until(f"{name} has {count} rows", has_enough, 120)
        return self.table(name)

    def until_rows(self, name: str, count: int) -> list[Row]:
        """The rows of a table, once it has so many. It must not have more."""
        self.until_table(name, count)
        # A snapshot's total also counts the rows that newer values of their keys have replaced.
        until(f"{name} shows {count} rows", lambda: len(self.rows(name)) >= count, 120)
        rows = self.rows(name)
        assert len(rows) == count, rows
        return rows

    def sql(self, query: str) -> list[Row]:
        """The result of DuckDB, in which the catalog is `lake`."""
        with duckdb.connect(config={"autoinstall_known_extensions": False}) as connection:
            for file in extensions():
                connection.load_extension(file)
            if s3 := self.s3:
                connection.sql(
                    f"CREATE SECRET (TYPE s3, KEY_ID '{s3['AWS_ACCESS_KEY_ID']}', URL_STYLE 'path', USE_SSL false,"
                    f" SECRET '{s3['AWS_SECRET_ACCESS_KEY']}', REGION '{s3['AWS_REGION']}',"
                    f" ENDPOINT '{s3['AWS_ENDPOINT_URL'].removeprefix('http://')}')"
                )
            if self.login:
                connection.sql(f"CREATE SECRET (TYPE http, SCOPE '{self.uri}', EXTRA_HTTP_HEADERS MAP {self.login})")
            options = "AUTHORIZATION_TYPE 'none', ACCESS_DELEGATION_MODE 'none'"
            connection.sql(f"ATTACH '' AS lake (TYPE iceberg, ENDPOINT '{self.uri}', {options})")
            return list(connection.sql(query).to_arrow_table().to_pylist())


def status(address: str, name: str) -> Any:
    """A table as `vltava tables` lists it; empty if it does not."""
    listed = json.loads(tool("tables", "-b", address, "--json").stdout or "[]")
    return next((table for table in listed if table["name"] == f"kafka.{name}"), {})


def until_problem(address: str, words: str) -> None:
    until(f"the status says {words!r}", lambda: words in tool("cluster", "status", "-b", address).stdout)


@contextlib.contextmanager
def company_catalog(folder: Path) -> Iterator[str]:
    """Runs Iceberg's own REST catalog, and gives its address."""
    with apache_kafka.start_source("RestCatalog", folder, jars=apache_kafka.class_path("", CATALOG)) as process:
        assert process.stdout
        yield f"http://127.0.0.1:{int(process.stdout.readline())}"


class Proxy(ThreadingHTTPServer):
    """Passes requests on to a server. The share `lost` of them is carried out, and gets no answer."""

    def __init__(self, target: str) -> None:
        super().__init__(("127.0.0.1", 0), Passing)
        self.target, self.url = target.removeprefix("http://"), f"http://127.0.0.1:{self.server_port}"
        self.lost, self.losses, self.random = 0.0, 0, random.Random(0)
        #: If there is a secret, it demands this token, and gives it out for the secret.
        self.secret, self.token = "", "first"
        #: If there is one, it demands the signature that this would give.
        self.signer: Any = None
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()


class Passing(BaseHTTPRequestHandler):
    server: Proxy

    def log_message(self, format: str, *args: object) -> None:
        pass

    def ask(self, body: bytes) -> tuple[int, list[tuple[str, str]], bytes]:
        proxy = self.server
        if proxy.secret and f"client_id=broker&client_secret={proxy.secret}&".encode() in body:
            return 200, [], json.dumps({"access_token": proxy.token}).encode()
        if proxy.secret and self.headers["Authorization"] != f"Bearer {proxy.token}":
            return 401, [], b"{}"
        if proxy.signer:
            signed = {name: it for name, it in self.headers.items() if name.lower().startswith(("host", "x-amz-"))}
            request = AWSRequest(self.command, proxy.url + self.path, signed, body)
            request.context["timestamp"] = self.headers["X-Amz-Date"]
            text = proxy.signer.string_to_sign(request, proxy.signer.canonical_request(request))
            is_whole = self.headers["X-Amz-Content-Sha256"] == proxy.signer.payload(request)
            if not (is_whole and self.headers["Authorization"].endswith(proxy.signer.signature(text, request))):
                return 403, [], b'{"message": "the signature is wrong"}'
        with contextlib.closing(http.client.HTTPConnection(proxy.target, timeout=60)) as connection:
            connection.request(self.command, self.path, body or None, dict(self.headers))
            response = connection.getresponse()
            return response.status, response.getheaders(), response.read()

    def serve(self) -> None:
        # Tests kill nodes.
        with contextlib.suppress(OSError):
            code, headers, content = self.ask(self.rfile.read(int(self.headers.get("Content-Length", 0))))
            if self.server.random.random() < self.server.lost:
                self.server.losses += 1
                return
            self.send_response_only(code)
            for name, value in headers:
                if name.lower() != "transfer-encoding":
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve
