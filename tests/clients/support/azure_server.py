"""A stand-in for Azure Blob Storage. It checks signatures, SAS tokens, bearer tokens and checksums."""

import base64
import hmac
import re
from email.utils import formatdate
from urllib.parse import unquote, urlencode
from xml.sax.saxutils import escape

from support.store_server import Answer, Connection, ExpiringToken, StoreServer, md5

ACCOUNT, KEY = "tester", base64.b64encode(b"the-secret-of-the-tests").decode()
SIGNED = ["Content-Encoding", "Content-Language", "Content-Length", "Content-MD5", "Content-Type", "Date"]
SIGNED += ["If-Modified-Since", "If-Match", "If-None-Match", "If-Unmodified-Since", "Range"]
FROM_AZURE = {"x-ms-request-id": "1"}


def signature(lines: list[str]) -> str:
    return base64.b64encode(hmac.digest(base64.b64decode(KEY), "\n".join(lines).encode(), "sha256")).decode()


#: The parameters of a SAS token for the whole account.
SAS = {"sp": "rwdlc", "ss": "b", "srt": "sco", "se": "2999-01-01T00:00:00Z", "sv": "2019-12-12"}
SAS["sig"] = signature([ACCOUNT, SAS["sp"], SAS["ss"], SAS["srt"], "", SAS["se"], "", "", SAS["sv"], ""])


def error(status: int, code: str) -> Answer:
    return status, f"<Error><Code>{code}</Code></Error>".encode(), FROM_AZURE | {"x-ms-error-code": code}


class AzureServer(StoreServer):
    """Nodes use the kind of credentials in `access`: `token`, `key`, `sas` or `connection-string`. Tools use a key."""

    scheme = "az"

    def __init__(self, seed: int = 0, connection: type["AzureConnection"] | None = None) -> None:
        super().__init__(connection or AzureConnection, seed)
        self.token, self.access = ExpiringToken(self.resources), "token"
        # The directories of a hierarchical namespace, which outlive their blobs.
        self.directories: set[str] = set()
        self.endpoint = f"{self.url}/{ACCOUNT}"
        self.connection_string = f"AccountName={ACCOUNT};AccountKey={KEY};BlobEndpoint={self.endpoint};"

    def storage_settings(self) -> dict[str, str]:
        account = {"azure.account.name": ACCOUNT, "azure.endpoint.url": self.endpoint}
        credentials = {
            "token": account | {"azure.access.token.file": str(self.token.file)},
            "key": account | {"azure.account.key": KEY},
            "sas": account | {"azure.sas.token": urlencode(SAS)},
            "connection-string": {"azure.connection.string": self.connection_string},
        }
        return credentials[self.access] | {
            "backend.class": "io.aiven.kafka.tieredstorage.storage.azure.AzureBlobStorage",
            "azure.container.name": self.bucket,
            "azure.upload.block.size": str(256 << 10),
        }

    def environment(self) -> dict[str, str]:
        return {"AZURE_STORAGE_CONNECTION_STRING": self.connection_string}


class AzureConnection(Connection):
    store: AzureServer

    def key(self, path: str, parameters: dict[str, str]) -> str:  # noqa: ARG002
        return "/".join(unquote(path).split("/")[3:])

    def busy(self) -> Answer:
        return error(503, "ServerBusy")

    def refusal(self, path: str, parameters: dict[str, str], body: bytes) -> Answer | None:
        authorization = self.headers.get("Authorization", "")
        if authorization.startswith("Bearer"):
            if not self.store.token.accepts(authorization):
                return error(401, "InvalidAuthenticationInfo")
        elif not SAS.items() <= parameters.items() and authorization != self.shared_key(path, parameters):
            return error(403, "AuthenticationFailed")
        if path.split("/")[1:3] != [ACCOUNT, self.store.bucket]:
            return error(404, "ContainerNotFound")
        if "Content-MD5" in self.headers and base64.b64decode(self.headers["Content-MD5"]) != md5(body):
            return error(400, "Md5Mismatch")
        return None

    def shared_key(self, path: str, parameters: dict[str, str]) -> str:
        standard = [self.headers.get(name, "") for name in SIGNED]
        own = [f"{name.lower()}:{value}" for name, value in self.headers.items() if name.lower().startswith("x-ms-")]
        query = [f"{name}:{value}" for name, value in sorted(parameters.items())]
        lines = [self.command, *("" if one == "0" else one for one in standard), *sorted(own), f"/{ACCOUNT}{path}"]
        return f"SharedKey {ACCOUNT}:{signature(lines + query)}"

    def carry_out(self, key: str, parameters: dict[str, str], body: bytes) -> Answer:
        store = self.store
        if parameters.get("comp") == "list":
            return self.page(parameters)
        if self.command == "PUT":
            return self.upload(key, parameters, body)
        if self.command == "DELETE" and key in store.directories:
            if any(name.startswith(f"{key}/") for name in list(store.objects)):
                return error(409, "DirectoryIsNotEmpty")
            store.directories.remove(key)
            return 202, b"", FROM_AZURE
        content = store.objects.pop(key, None) if self.command == "DELETE" else store.objects.get(key)
        if content is None:
            return error(404, "BlobNotFound")
        if self.command == "DELETE":
            store.uploads.pop(key, None)
            return 202, b"", FROM_AZURE
        return self.download(content, FROM_AZURE) or error(416, "InvalidRange")

    def upload(self, key: str, parameters: dict[str, str], body: bytes) -> Answer:
        store = self.store
        if parameters.get("comp") == "block":
            store.uploads.setdefault(key, {})[parameters["blockid"]] = body
        elif parameters.get("comp") == "blocklist":
            blocks, named = store.uploads.get(key, {}), re.findall("<Latest>(.*?)</Latest>", body.decode())
            if not set(named) <= set(blocks):
                return error(400, "InvalidBlockList")
            store.write(key, b"".join(blocks[name] for name in named))
        elif "If-None-Match" in self.headers and key in store.objects:
            return error(409, "BlobAlreadyExists")
        else:
            store.write(key, body)
        return 201, b"", FROM_AZURE | {"Content-MD5": base64.b64encode(md5(body)).decode()}

    def page(self, parameters: dict[str, str]) -> Answer:
        sizes, folders, marker = self.store.page(parameters.get("prefix", ""), parameters.get("marker", ""))
        kept = {
            f"{one}/"
            for one in list(self.store.directories)
            if one.rpartition("/")[0] + "/" == parameters.get("prefix")
        }
        text = "".join(f"<BlobPrefix><Name>{escape(one)}</Name></BlobPrefix>" for one in sorted(kept.union(folders)))
        for key, size in sizes.items():
            when = formatdate(self.store.modified.get(key, 0), usegmt=True)
            facts = f"<Last-Modified>{when}</Last-Modified><Content-Length>{size}</Content-Length>"
            text += f"<Blob><Name>{escape(key)}</Name><Properties>{facts}</Properties></Blob>"
        text = f"<Blobs>{text}</Blobs><NextMarker>{escape(marker)}</NextMarker>"
        return 200, f"<EnumerationResults>{text}</EnumerationResults>".encode(), FROM_AZURE
