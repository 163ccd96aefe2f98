"""A stand-in for Google Cloud Storage's JSON interface. It checks bearer tokens, checksums and the sizes of chunks."""

import base64
import functools
import json
import re
import uuid
from urllib.parse import unquote, urlencode

from support.store_server import Answer, Connection, ExpiringToken, StoreServer

CHUNK_UNIT = 256 << 10


def crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return crc


CRC_TABLE = [crc_of_byte(byte) for byte in range(256)]


@functools.lru_cache(maxsize=8)
def crc32c(content: bytes) -> str:
    crc = 0xFFFFFFFF
    for byte in content:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    return base64.b64encode((crc ^ 0xFFFFFFFF).to_bytes(4)).decode()


def error(status: int, message: str) -> Answer:
    return status, json.dumps({"error": {"code": status, "message": message}}).encode(), {}


def metadata(content: bytes) -> Answer:
    return 200, json.dumps({"size": str(len(content)), "crc32c": crc32c(content)}).encode(), {}


class GcsServer(StoreServer):
    scheme = "gs"

    def __init__(self, seed: int = 0, connection: type["GcsConnection"] | None = None) -> None:
        super().__init__(connection or GcsConnection, seed)
        self.token = ExpiringToken(self.resources)

    def storage_settings(self) -> dict[str, str]:
        return {
            "backend.class": "io.aiven.kafka.tieredstorage.storage.gcs.GcsStorage",
            "gcs.bucket.name": self.bucket,
            "gcs.endpoint.url": self.url,
            "gcs.credentials.path": str(self.token.file),
            "gcs.resumable.upload.chunk.size": str(CHUNK_UNIT),
        }

    def environment(self) -> dict[str, str]:
        return {
            "CLOUDSDK_API_ENDPOINT_OVERRIDES_STORAGE": f"{self.url}/storage/v1/",
            "GOOGLE_APPLICATION_CREDENTIALS": str(self.token.file),
        }


class GcsConnection(Connection):
    store: GcsServer

    def key(self, path: str, parameters: dict[str, str]) -> str:
        named = re.fullmatch("/storage/v1/b/[^/]+/o/([^/]+)", path)
        return unquote(named[1]) if named else parameters.get("name", "")

    def busy(self) -> Answer:
        return error(503, "Backend Error")

    def refusal(self, path: str, parameters: dict[str, str], body: bytes) -> Answer | None:  # noqa: ARG002
        if not self.store.token.accepts(self.headers.get("Authorization", "")):
            return error(401, "Invalid Credentials")
        if not re.fullmatch(f"(/upload)?/storage/v1/b/{self.store.bucket}/o(/[^/]+)?", path):
            return error(404, "The specified bucket does not exist.")
        return None

    def carry_out(self, key: str, parameters: dict[str, str], body: bytes) -> Answer:
        store = self.store
        if not key:
            return self.page(parameters)
        if "upload_id" in parameters:
            return self.chunk(key, parameters["upload_id"], body)
        if parameters.get("uploadType") == "resumable":
            store.uploads[upload := uuid.uuid4().hex] = {}
            return 200, b"", {"Location": f"{store.url}/upload?{urlencode(parameters | {'upload_id': upload})}"}
        if parameters.get("ifGenerationMatch") == "0" and key in store.objects:
            return error(412, "Precondition Failed")
        if self.command == "POST":
            return self.create(key, body)
        content = store.objects.pop(key, None) if self.command == "DELETE" else store.objects.get(key)
        if content is None:
            missing = f"No such object: {store.bucket}/{key}"
            return (404, missing.encode(), {"Content-Type": "text/html"}) if parameters else error(404, missing)
        if self.command == "DELETE":
            return 204, b"", {}
        if parameters.get("alt") != "media":
            return metadata(content)
        return self.download(content, {"x-goog-generation": "1"}) or (416, b"", {})

    def create(self, key: str, content: bytes) -> Answer:
        if self.headers.get("x-goog-hash") != f"crc32c={crc32c(content)}":
            return error(400, "Provided CRC32C doesn't match calculated CRC32C")
        self.store.write(key, content)
        return metadata(content)

    def chunk(self, key: str, upload: str, body: bytes) -> Answer:
        chunks = self.store.uploads.get(upload)
        if chunks is None:
            return error(404, "Not Found")
        if self.command == "DELETE":
            del self.store.uploads[upload]
            return 499, b"", {}
        named = re.fullmatch(r"bytes (\d+)-(\d+)/(\d+|\*)", self.headers.get("Content-Range", ""))
        if not named or int(named[2]) + 1 - int(named[1]) != len(body) or (named[3] == "*" and len(body) % CHUNK_UNIT):
            return error(400, "Invalid Content-Range")
        # Bytes that have arrived before are ignored.
        if int(named[1]) == sum(map(len, chunks.values())):
            chunks[int(named[1])] = body
        content = b"".join(chunks.values())
        if named[3] == str(len(content)):
            return self.create(key, content)
        return 308, b"", {"Range": f"bytes=0-{len(content) - 1}"}

    def page(self, parameters: dict[str, str]) -> Answer:
        sizes, folders, token = self.store.page(parameters.get("prefix", ""), parameters.get("pageToken", ""))
        items = [{"name": key, "size": str(size), "updated": self.store.time_of(key)} for key, size in sizes.items()]
        page = {"kind": "storage#objects", "items": items, "prefixes": folders, "nextPageToken": token}
        return 200, json.dumps({name: value for name, value in page.items() if value}).encode(), {}
