"""Vault for tests, with TLS on 127.0.0.1: the real program if VAULT_PROGRAM names it, and else a small stand-in.

Both have the engine KV at `team/kv`, the transit key `vltava`, and the role `vltava` for AppRole and Kubernetes. A
login lasts for a few seconds. Only the stand-in insists on the namespace: Vault's free edition has none.
"""

import base64
import json
import os
import re
import secrets
import signal
import ssl
import subprocess
import threading
import time
import urllib.request
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self

from support import TOP
from support.node import Process, free_ports, listens, until

ROOT, ROLE_ID, SECRET_ID, NAMESPACE = "root", "the-role-id", "the-secret-id", "team"
LIFE_SECONDS = 4
ACCOUNT = {"namespace": "kafka", "serviceaccount": {"name": "vltava", "uid": "1"}}
CLAIMS = {"iss": "kubernetes", "sub": "system:serviceaccount:kafka:vltava", "kubernetes.io": ACCOUNT}
# The token of a pod. Kubernetes checks its signature, and Vault does not.
POD_TOKEN = ".".join(
    base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in ({"alg": "RS256"}, CLAIMS, "x")
)
DENIED = 403, {"errors": ["permission denied"]}

Answer = tuple[int, dict[str, Any]]


class JsonServer(ThreadingHTTPServer):
    def __init__(self, certificate: Path | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def answer(self, path: str, headers: Any, body: dict[str, Any]) -> Answer:
        raise NotImplementedError

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    server: JsonServer

    def log_message(self, format: str, *args: object) -> None:
        pass

    def do_GET(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        status, answer = self.server.answer(self.path, self.headers, body)
        text = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    do_POST = do_GET


class StandIn(JsonServer):
    """Answers the requests of a node as Vault 2.0 does."""

    def __init__(self, directory: Path) -> None:
        subprocess.run([TOP / "scripts/make-certs", directory, "localhost"], check=True, capture_output=True)
        self.address, self.authority = "", directory / "trust.pem"
        # Each token with the time at which it expires.
        self.tokens = {ROOT: float("inf")}
        self.secrets: dict[str, dict[str, Any]] = {}
        self.plaintexts: dict[str, str] = {}
        self.version, self.version_min, self.is_sealed, self.may_decrypt = 1, 1, False, True
        self.failed_logins, self.life_seconds = 0, LIFE_SECONDS
        # Each secret id with the times of its creation and of its end.
        self.secret_ids: dict[str, list[float]] = {SECRET_ID: []}
        super().__init__(directory / "localhost.pem")
        self.address = f"https://127.0.0.1:{self.server_port}"

    def put(self, path: str, values: dict[str, Any]) -> None:
        self.secrets[f"team/kv/data/{path}"] = values

    def new_token(self, seconds: int = LIFE_SECONDS, is_renewable: bool = True) -> str:
        token = secrets.token_hex() + ("" if is_renewable else "-fixed")
        self.tokens[token] = time.monotonic() + seconds
        return token

    def revoke(self, token: str) -> None:
        self.tokens.pop(token, None)

    def revoke_logins(self) -> None:
        self.tokens = {ROOT: float("inf")}

    def replace_secret_id(self, secret_id: str) -> None:
        self.secret_ids = {secret_id: []}

    def add_secret_id(self, secret_id: str, seconds: int = 0) -> None:
        self.secret_ids[secret_id] = [time.time(), time.time() + seconds] if seconds else []

    def destroy_secret_id(self, secret_id: str) -> None:
        del self.secret_ids[secret_id]

    def has_locked(self) -> bool:
        return self.failed_logins >= 5

    def rotate(self) -> int:
        self.version += 1
        return self.version

    def withdraw_below(self, version: int) -> None:
        self.version_min = version

    def allow_decrypting(self, is_allowed: bool) -> None:
        self.may_decrypt = is_allowed

    def seal(self) -> None:
        self.is_sealed = True

    def unseal(self) -> None:
        self.is_sealed = False

    def answer(self, path: str, headers: Any, body: dict[str, Any]) -> Answer:
        path, token = path.removeprefix("/v1/"), headers.get("X-Vault-Token")
        login = {"lease_duration": self.life_seconds, "renewable": True, "metadata": {"role_name": "vltava"}}
        if self.is_sealed:
            return 503, {"errors": ["Vault is sealed"]}
        if headers.get("X-Vault-Namespace") != NAMESPACE:
            return DENIED
        if path == "auth/approle/login" and (body["role_id"] != ROLE_ID or body["secret_id"] not in self.secret_ids):
            self.failed_logins += 1
            return 400, {"errors": ["invalid role or secret ID"]}
        if path == "auth/kubernetes/login" and body != {"role": "vltava", "jwt": POD_TOKEN}:
            return DENIED
        if path in ("auth/approle/login", "auth/kubernetes/login"):
            return 200, {"auth": {"client_token": self.new_token(self.life_seconds), **login}}
        if self.tokens.get(token, 0) < time.monotonic():
            return DENIED
        if path == "auth/token/renew-self" and token != ROOT and not token.endswith("-fixed"):
            self.tokens[token] = time.monotonic() + self.life_seconds
            return 200, {"auth": login}
        if path == "auth/token/lookup-self":
            return 200, {"data": {"ttl": 0 if token == ROOT else int(self.tokens[token] - time.monotonic())}}
        if path == "auth/approle/role/vltava/secret-id/lookup":
            times = [datetime.fromtimestamp(at, UTC).isoformat() for at in self.secret_ids.get(body["secret_id"], [])]
            return 200, {"data": dict(zip(("creation_time", "expiration_time"), times or ["0001-01-01T00:00:00Z"] * 2))}
        if path == "auth/token/revoke-self":
            self.revoke(token)
            return 200, {}
        if path.startswith("sys/internal/ui/mounts/team/kv/"):
            return 200, {"data": {"path": "team/kv/", "type": "kv", "options": {"version": "2"}}}
        if path.startswith("team/kv/data/vltava"):
            return (200, {"data": {"data": self.secrets[path]}}) if path in self.secrets else (404, {"errors": []})
        return self.transit(path, token, body)

    def transit(self, path: str, token: str, body: dict[str, Any]) -> Answer:
        if path == "transit/encrypt/vltava" and token == ROOT:
            text = f"vault:v{self.version}:{base64.b64encode(os.urandom(60)).decode()}"
            self.plaintexts[text] = body["plaintext"]
            return 200, {"data": {"ciphertext": text}}
        if path != "transit/decrypt/vltava" or not (self.may_decrypt or token == ROOT):
            return DENIED
        if (text := body["ciphertext"]) not in self.plaintexts:
            return 400, {"errors": ["cipher: message authentication failed"]}
        if int(text.split(":")[1][1:]) < self.version_min:
            return 400, {"errors": ["ciphertext or signature version is disallowed by policy (too old)"]}
        return 200, {"data": {"plaintext": self.plaintexts[text]}}


class TokenReviews(JsonServer):
    """The one call of Kubernetes' API that Vault needs."""

    def answer(self, path: str, headers: Any, body: dict[str, Any]) -> Answer:
        assert path.endswith("/tokenreviews") and headers["Authorization"].startswith("Bearer ")
        user = {"username": CLAIMS["sub"], "uid": "1"}
        return 201, {"status": {"authenticated": body["spec"]["token"] == POD_TOKEN, "user": user}}


class Real(Process):
    """Vault in its mode for development."""

    def __init__(self, directory: Path, program: str) -> None:
        directory.mkdir()
        [port], log = free_ports(1), directory / "log"
        self.address, self.authority = f"https://127.0.0.1:{port}", directory / "vault-ca.pem"
        command = [program, "server", "-dev-tls", f"-dev-tls-cert-dir={directory}", "-dev-no-store-token"]
        command += [f"-dev-root-token-id={ROOT}", f"-dev-listen-address=127.0.0.1:{port}"]
        # Without these, a database driver in Vault looks for a cloud's metadata service, and starts a D-Bus.
        quiet = {"SNOWFLAKE_DISABLE_PLATFORM_DETECTION": "true", "DBUS_SESSION_BUS_ADDRESS": "/dev/null"}
        with log.open("a") as output:
            self.spawn(command, str(log), stdout=output, env=quiet | {"HOME": str(directory)})
        self.reviews = TokenReviews()
        try:
            until("Vault runs", lambda: "Root Token:" in log.read_text() and listens(port), 300)
            [self.unseal_key] = re.findall(r"Unseal Key: (\S+)", log.read_text())
            self.fill()
        except BaseException:
            self.close()
            raise

    def fill(self) -> None:
        self.call("sys/mounts/team/kv", type="kv", options={"version": "2"})
        self.call("sys/mounts/transit", type="transit")
        self.call("transit/keys/vltava")
        self.allow_decrypting(True)
        tokens = {"token_policies": "vltava", "token_ttl": LIFE_SECONDS, "token_max_ttl": 3 * LIFE_SECONDS}
        self.call("sys/auth/approle", type="approle")
        self.call("auth/approle/role/vltava", role_id=ROLE_ID, **tokens)
        self.call("auth/approle/role/vltava/custom-secret-id", secret_id=SECRET_ID)
        self.call("sys/auth/kubernetes", type="kubernetes")
        api = {"kubernetes_host": f"http://127.0.0.1:{self.reviews.server_port}", "disable_local_ca_jwt": True}
        self.call("auth/kubernetes/config", kubernetes_ca_cert=self.authority.read_text(), **api)
        account = {"bound_service_account_names": "vltava", "bound_service_account_namespaces": "kafka"}
        self.call("auth/kubernetes/role/vltava", **account, **tokens)

    def call(self, path: str, method: str = "POST", /, **body: Any) -> Any:
        request = urllib.request.Request(
            f"{self.address}/v1/{path}", json.dumps(body).encode(), {"X-Vault-Token": ROOT}, method=method
        )
        trust = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.authority))
        with urllib.request.build_opener(urllib.request.ProxyHandler({}), trust).open(request, timeout=60) as answer:
            return json.loads(answer.read() or "{}")

    def put(self, path: str, values: dict[str, Any]) -> None:
        self.call(f"team/kv/data/{path}", data=values)

    def new_token(self, seconds: int = LIFE_SECONDS, is_renewable: bool = True) -> str:
        made = self.call("auth/token/create", policies=["vltava"], ttl=seconds, renewable=is_renewable)
        return str(made["auth"]["client_token"])

    def revoke(self, token: str) -> None:
        self.call("auth/token/revoke", token=token)

    def revoke_logins(self) -> None:
        self.call("sys/leases/revoke-prefix/auth/approle")

    def replace_secret_id(self, secret_id: str) -> None:
        self.destroy_secret_id(SECRET_ID)
        self.add_secret_id(secret_id)

    def add_secret_id(self, secret_id: str, seconds: int = 0) -> None:
        self.call("auth/approle/role/vltava/custom-secret-id", secret_id=secret_id, ttl=seconds)

    def destroy_secret_id(self, secret_id: str) -> None:
        self.call("auth/approle/role/vltava/secret-id/destroy", secret_id=secret_id)

    def has_locked(self) -> bool:
        return bool(self.call("sys/locked-users", "GET")["data"]["total"])

    def rotate(self) -> int:
        return int(self.call("transit/keys/vltava/rotate")["data"]["latest_version"])

    def withdraw_below(self, version: int) -> None:
        self.call("transit/keys/vltava/config", min_decryption_version=version)

    def allow_decrypting(self, is_allowed: bool) -> None:
        rules = {"team/kv/data/vltava*": "read", "transit/decrypt/vltava": "update" if is_allowed else "deny"}
        rules["auth/approle/role/vltava/secret-id/lookup"] = "update"
        policy = "\n".join(f'path "{path}" {{ capabilities = ["{right}"] }}' for path, right in rules.items())
        self.call("sys/policy/vltava", policy=policy)

    def seal(self) -> None:
        self.call("sys/seal")

    def unseal(self) -> None:
        self.call("sys/unseal", key=self.unseal_key)

    def freeze(self, is_frozen: bool) -> None:
        self.process.send_signal(signal.SIGSTOP if is_frozen else signal.SIGCONT)

    def close(self) -> None:
        self.end()
        self.reviews.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


Vault = StandIn | Real


def start(directory: Path) -> Vault:
    program = os.environ.get("VAULT_PROGRAM")
    return Real(directory, program) if program else StandIn(directory)


def place(vault: Vault) -> dict[str, Any]:
    """The settings of a node, without a login."""
    return {"vault.address": vault.address, "vault.ca.file": vault.authority, "vault.namespace": NAMESPACE}


def approle(vault: Vault) -> dict[str, Any]:
    """The settings of a node that logs in by AppRole."""
    return place(vault) | {"vault.approle.role.id": ROLE_ID, "vault.approle.secret.id": SECRET_ID}


def variables(vault: Vault) -> dict[str, str]:
    """The environment of an administrator."""
    own = {"ADDR": vault.address, "CACERT": str(vault.authority), "NAMESPACE": NAMESPACE, "TOKEN": ROOT}
    return {f"VAULT_{name}": value for name, value in own.items()}
