"""A store that speaks S3, for tests: one bucket in memory, on the loopback address.

It checks signatures and checksums, and has faults on demand. A test may read and change `objects` at any time.
"""

import base64
import contextlib
import hashlib
import hmac
import random
import re
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, quote, unquote
from xml.sax.saxutils import escape, unescape

PAGE_ENTRIES = 50
PART_BYTES_MIN = 5 << 20
PROOF = re.compile(r"AWS4-HMAC-SHA256 Credential=([^/]+)/([^,]+), ?SignedHeaders=([^,]+), ?Signature=(\w+)")

Answer = tuple[int, bytes | memoryview, dict[str, str]]


def error(status: int, code: str) -> Answer:
    return status, f"<Error><Code>{code}</Code></Error>".encode(), {}


def xml(name: str, content: str) -> Answer:
    return 200, f"<{name}>{content}</{name}>".encode(), {}


class S3Server:
    """Serves while it is entered, as a context manager."""

    bucket, region, key_id, secret = "bucket", "eu-west-1", "tester", "the-secret-of-the-tests"

    def __init__(self, seed: int = 0) -> None:
        self.objects: dict[str, bytes] = {}
        #: The times of the objects, in seconds since 1970.
        self.modified: dict[str, float] = {}
        #: The parts of unfinished uploads, by the ids of these.
        self.uploads: dict[str, dict[int, bytes]] = {}
        self.requests: list[tuple[str, str]] = []
        self.random = random.Random(seed)
        self.faults()
        self.server = ThreadingHTTPServer(("127.0.0.1", 0), lambda *args: Connection(self, *args))
        self.server.socket.listen(128)
        self.url = f"http://127.0.0.1:{self.server.server_port}"

    def __enter__(self) -> "S3Server":
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.faults(away=True)
        self.server.shutdown()
        self.server.server_close()

    def faults(self, delay: float = 0.0, busy: float = 0.0, lost: float = 0.0, away: bool = False) -> None:
        """Each request takes `delay` seconds. The share `busy` gets 503, and the share `lost` is carried out without an
        answer. A store that is `away` closes each connection at once."""
        self.delay, self.busy, self.lost, self.away = delay, busy, lost, away

    def properties(self, chunk_size: int = 4 << 20, prefix: str = "") -> dict[str, str]:
        """The settings by which a node keeps its copies here."""
        own = {
            "chunk.size": str(chunk_size),
            "key.prefix": prefix,
            "storage.backend.class": "io.aiven.kafka.tieredstorage.storage.s3.S3Storage",
            "storage.s3.bucket.name": self.bucket,
            "storage.s3.region": self.region,
            "storage.s3.endpoint.url": self.url,
            "storage.s3.path.style.access.enabled": "true",
            "storage.s3.multipart.upload.part.size": str(PART_BYTES_MIN),
            "storage.aws.access.key.id": self.key_id,
            "storage.aws.secret.access.key": self.secret,
        }
        plug_in = {"remote.log.storage.manager.class.name": "io.aiven.kafka.tieredstorage.RemoteStorageManager"}
        return plug_in | {f"rsm.config.{key}": value for key, value in own.items()}

    def environment(self) -> dict[str, str]:
        """The variables by which a tool finds this store."""
        return {
            "AWS_ENDPOINT_URL": self.url,
            "AWS_REGION": self.region,
            "AWS_ACCESS_KEY_ID": self.key_id,
            "AWS_SECRET_ACCESS_KEY": self.secret,
        }


class Connection(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def __init__(self, store: S3Server, *args: Any) -> None:
        self.store = store
        super().__init__(*args)

    def log_message(self, format: str, *args: object) -> None:
        pass

    def handle(self) -> None:
        # Tests kill nodes.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def serve(self) -> None:
        store, length = self.store, int(self.headers.get("Content-Length", 0))
        body = b"" if store.away else self.rfile.read(length)
        if store.away or len(body) < length:
            self.close_connection = True
            return
        path, _, query = self.path.partition("?")
        parameters = dict(parse_qsl(query, keep_blank_values=True))
        bucket, _, key = unquote(path)[1:].partition("/")
        store.requests.append((self.command, key))
        time.sleep(store.delay)
        if store.random.random() < store.busy:
            answer = error(503, "SlowDown")
        elif bucket != store.bucket:
            answer = error(404, "NoSuchBucket")
        else:
            answer = self.refusal(unquote(path), parameters, body) or self.carry_out(key, parameters, body)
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

    def refusal(self, path: str, parameters: dict[str, str], body: bytes) -> Answer | None:
        """The error for a wrong signature or checksum."""
        proof = PROOF.fullmatch(self.headers.get("Authorization", ""))
        if not proof or proof[1] != self.store.key_id:
            return error(403, "InvalidAccessKeyId")
        _, scope, names, signature = proof.groups()
        when, content = self.headers.get("x-amz-date", ""), hashlib.sha256(body)
        if scope != f"{when[:8]}/{self.store.region}/s3/aws4_request":
            return 400, f"<Error><Region>{self.store.region}</Region></Error>".encode(), {}
        query = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(parameters.items()))
        lines = "".join(f"{name}:{self.headers.get(name, '')}\n" for name in names.split(";"))
        request = "\n".join([self.command, quote(path), query, lines, names, content.hexdigest()])
        text = "\n".join(["AWS4-HMAC-SHA256", when, scope, hashlib.sha256(request.encode()).hexdigest()])
        key = f"AWS4{self.store.secret}".encode()
        for part in [*scope.split("/"), text]:
            key = hmac.digest(key, part.encode(), "sha256")
        needed = {"host", *(name.lower() for name in self.headers if name.lower().startswith("x-amz-"))}
        if key.hex() != signature or not needed <= set(names.split(";")):
            return error(403, "SignatureDoesNotMatch")
        for name, digest in [("x-amz-checksum-sha256", content.digest), ("Content-MD5", lambda: md5(body))]:
            if name in self.headers and base64.b64decode(self.headers[name]) != digest():
                return error(400, "BadDigest")
        return None

    def carry_out(self, key: str, parameters: dict[str, str], body: bytes) -> Answer:
        store = self.store
        if "list-type" in parameters:
            return self.page(parameters)
        if "delete" in parameters:
            for name in re.findall("<Key>(.*?)</Key>", body.decode()):
                store.objects.pop(unescape(name), None)
            return xml("DeleteResult", "")
        if "uploads" in parameters:
            upload = f"{uuid.uuid4()}+/="
            store.uploads[upload] = {}
            return xml("InitiateMultipartUploadResult", f"<UploadId>{upload}</UploadId>")
        if "uploadId" in parameters:
            return self.upload(key, parameters, body)
        if self.command == "DELETE":
            store.objects.pop(key, None)
            return 204, b"", {}
        if self.command == "PUT":
            if "If-None-Match" in self.headers and key in store.objects:
                return error(412, "PreconditionFailed")
            store.objects[key], store.modified[key] = body, time.time()
            return 200, b"", etag(body)
        content = store.objects.get(key)
        if content is None:
            return error(404, "NoSuchKey")
        wanted = re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers.get("Range", ""))
        if not wanted:
            return 200, content, {}
        first, last = int(wanted[1]), min(int(wanted[2]), len(content) - 1)
        if first > last:
            return error(416, "InvalidRange")
        return 206, memoryview(content)[first : last + 1], {"Content-Range": f"bytes {first}-{last}/{len(content)}"}

    def upload(self, key: str, parameters: dict[str, str], body: bytes) -> Answer:
        store, upload = self.store, parameters["uploadId"]
        parts = store.uploads.get(upload)
        if parts is None:
            return error(404, "NoSuchUpload")
        if self.command == "PUT":
            parts[int(parameters["partNumber"])] = body
            return 200, b"", etag(body)
        if self.command == "POST":
            named = re.findall(r'<PartNumber>(\d+)</PartNumber><ETag>"(\w+)"</ETag>', body.decode())
            chosen = [parts.get(int(number), b"") for number, _ in named]
            if not named or [md5(part).hex() for part in chosen] != [tag for _, tag in named]:
                return error(400, "InvalidPart")
            if any(len(part) < PART_BYTES_MIN for part in chosen[:-1]):
                return error(400, "EntityTooSmall")
            store.objects[key], store.modified[key] = b"".join(chosen), time.time()
        store.uploads.pop(upload, None)
        return xml("CompleteMultipartUploadResult", "") if self.command == "POST" else (204, b"", {})

    def page(self, parameters: dict[str, str]) -> Answer:
        prefix, after = parameters.get("prefix", ""), parameters.get("continuation-token", "")
        entries = {}
        for key, content in dict(self.store.objects).items():
            name, slash, _ = key[len(prefix) :].partition(parameters.get("delimiter", "\0"))
            if key.startswith(prefix) and slash:
                folder = prefix + name + slash
                entries[folder] = f"<CommonPrefixes><Prefix>{escape(folder)}</Prefix></CommonPrefixes>"
            elif key.startswith(prefix):
                when = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(self.store.modified.get(key, 0)))
                facts = f"<Size>{len(content)}</Size><LastModified>{when}</LastModified>"
                entries[key] = f"<Contents><Key>{escape(key)}</Key>{facts}</Contents>"
        names = sorted(name for name in entries if name > after)
        text = "".join(entries[name] for name in names[:PAGE_ENTRIES])
        if len(names) > PAGE_ENTRIES:
            token = escape(names[PAGE_ENTRIES - 1])
            text += f"<IsTruncated>true</IsTruncated><NextContinuationToken>{token}</NextContinuationToken>"
        return xml("ListBucketResult", text)


def md5(content: bytes) -> bytes:
    return hashlib.md5(content, usedforsecurity=False).digest()


def etag(content: bytes) -> dict[str, str]:
    return {"ETag": f'"{md5(content).hex()}"'}
