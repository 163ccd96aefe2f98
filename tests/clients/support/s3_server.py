"""A stand-in for S3. It checks signatures and checksums."""

import base64
import hashlib
import hmac
import re
import uuid
from urllib.parse import quote, unquote
from xml.sax.saxutils import escape, unescape

from support.store_server import Answer, Connection, StoreServer, md5

PART_BYTES_MIN = 5 << 20
PROOF = re.compile(r"AWS4-HMAC-SHA256 Credential=([^/]+)/([^,]+), ?SignedHeaders=([^,]+), ?Signature=(\w+)")


def error(status: int, code: str) -> Answer:
    return status, f"<Error><Code>{code}</Code></Error>".encode(), {}


def xml(name: str, content: str) -> Answer:
    return 200, f"<{name}>{content}</{name}>".encode(), {}


class S3Server(StoreServer):
    scheme, region, key_id, secret = "s3", "eu-west-1", "tester", "the-secret-of-the-tests"

    def __init__(self, seed: int = 0) -> None:
        super().__init__(S3Connection, seed)

    def storage_settings(self) -> dict[str, str]:
        return {
            "backend.class": "io.aiven.kafka.tieredstorage.storage.s3.S3Storage",
            "s3.bucket.name": self.bucket,
            "s3.region": self.region,
            "s3.endpoint.url": self.url,
            "s3.path.style.access.enabled": "true",
            "s3.multipart.upload.part.size": str(PART_BYTES_MIN),
            "aws.access.key.id": self.key_id,
            "aws.secret.access.key": self.secret,
        }

    def environment(self) -> dict[str, str]:
        return {
            "AWS_ENDPOINT_URL": self.url,
            "AWS_REGION": self.region,
            "AWS_ACCESS_KEY_ID": self.key_id,
            "AWS_SECRET_ACCESS_KEY": self.secret,
        }


class S3Connection(Connection):
    store: S3Server

    def key(self, path: str, parameters: dict[str, str]) -> str:  # noqa: ARG002
        return unquote(path)[1:].partition("/")[2]

    def busy(self) -> Answer:
        return error(503, "SlowDown")

    def refusal(self, path: str, parameters: dict[str, str], body: bytes) -> Answer | None:
        if path.split("/")[1] != self.store.bucket:
            return error(404, "NoSuchBucket")
        proof = PROOF.fullmatch(self.headers.get("Authorization", ""))
        if not proof or proof[1] != self.store.key_id:
            return error(403, "InvalidAccessKeyId")
        _, scope, names, signature = proof.groups()
        when, content = self.headers.get("x-amz-date", ""), hashlib.sha256(body)
        if scope != f"{when[:8]}/{self.store.region}/s3/aws4_request":
            return 400, f"<Error><Region>{self.store.region}</Region></Error>".encode(), {}
        query = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(parameters.items()))
        lines = "".join(f"{name}:{self.headers.get(name, '')}\n" for name in names.split(";"))
        request = "\n".join([self.command, quote(unquote(path)), query, lines, names, content.hexdigest()])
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
            store.write(key, body)
            return 200, b"", etag(body)
        content = store.objects.get(key)
        if content is None:
            return error(404, "NoSuchKey")
        return self.download(content, {}) or error(416, "InvalidRange")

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
            store.write(key, b"".join(chosen))
        store.uploads.pop(upload, None)
        return xml("CompleteMultipartUploadResult", "") if self.command == "POST" else (204, b"", {})

    def page(self, parameters: dict[str, str]) -> Answer:
        sizes, folders, token = self.store.page(parameters.get("prefix", ""), parameters.get("continuation-token", ""))
        text = "".join(f"<CommonPrefixes><Prefix>{escape(folder)}</Prefix></CommonPrefixes>" for folder in folders)
        for key, size in sizes.items():
            facts = f"<Size>{size}</Size><LastModified>{self.store.time_of(key)}</LastModified>"
            text += f"<Contents><Key>{escape(key)}</Key>{facts}</Contents>"
        if token:
            text += f"<IsTruncated>true</IsTruncated><NextContinuationToken>{escape(token)}</NextContinuationToken>"
        return xml("ListBucketResult", text)


def etag(content: bytes) -> dict[str, str]:
    return {"ETag": f'"{md5(content).hex()}"'}
