"""A small provider of OpenID Connect. It is as strict as the standard allows, and takes each refresh token once."""

import base64
import hashlib
import html
import json
import secrets
import ssl
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, quote_plus, urlencode, urlsplit

CLIENT, SECRET, AUDIENCE = "console", "a secret: with+signs", "kafka"
# For a browser this is another site than the console's.
HOST = "127.0.0.2"


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(*arguments: str | Path, given: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=given, capture_output=True, check=True).stdout


class Provider(ThreadingHTTPServer):
    """Everybody who types a name is that user."""

    def __init__(self, directory: Path, has_tls: bool = False) -> None:
        super().__init__((HOST, 0), Handler)
        self.key, self.certificate = directory / "provider.key", directory / "provider.pem"
        names = (
            "-subj",
            "/CN=provider",
            "-addext",
            f"subjectAltName=IP:{HOST}",
            "-addext",
            "basicConstraints=CA:FALSE",
        )
        openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", *names, "-keyout", self.key, "-out", self.certificate)
        self.modulus = bytes.fromhex(openssl("rsa", "-in", self.key, "-noout", "-modulus").decode().split("=")[1])
        if has_tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(self.certificate, self.key)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        self.issuer = f"{'https' if has_tls else 'http'}://{HOST}:{self.server_port}/realm"
        self.key_id = "first"
        # Codes with their authorization requests, and refresh tokens with their users.
        self.codes: dict[str, dict[str, str]] = {}
        self.refresh_tokens: dict[str, str] = {}
        self.issued: list[str] = []
        self.reset()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def reset(self) -> None:
        """Undoes the changes of a test."""
        self.is_away, self.gives_refresh_tokens, self.token_seconds = False, True, 3600
        self.disabled: set[str] = set()
        self.document: dict[str, Any] = {}
        self.access_claims: dict[str, Any] = {}
        self.id_claims: dict[str, Any] = {}
        self.id_header: dict[str, Any] = {}
        self.refreshes = self.missed_refreshes = self.refused_clients = 0
        self.secret, self.refresh_scope = SECRET, "openid profile"

    def end(self) -> None:
        self.shutdown()
        self.server_close()

    def authorize(self, request: dict[str, str]) -> str:
        """The address to which the browser returns, after `user` has filled in the form."""
        assert (request["client_id"], request["response_type"]) == (CLIENT, "code")
        assert request["code_challenge_method"] == "S256" and "openid" in request["scope"].split()
        answer = {"error": "access_denied", "error_description": "This account is disabled."}
        if request["user"] not in self.disabled:
            answer = {"code": secrets.token_urlsafe()}
            self.codes[answer["code"]] = request
        return f"{request['redirect_uri']}?{urlencode(answer | {'state': request['state']})}"

    def signed(self, user: str, claims: dict[str, Any], header: dict[str, Any]) -> str:
        now = int(time.time())
        usual = {"iss": self.issuer, "sub": user, "iat": now, "exp": now + self.token_seconds}
        parts = ({"alg": "RS256", "kid": self.key_id} | header, usual | {"jti": secrets.token_hex()} | claims)
        text = ".".join(encoded(json.dumps(part).encode()) for part in parts)
        return f"{text}.{encoded(openssl('dgst', '-sha256', '-sign', self.key, given=text.encode()))}"

    def tokens(self, form: dict[str, str]) -> dict[str, str] | None:
        answer = {}
        if form["grant_type"] == "refresh_token":
            self.refreshes += 1
            user = self.refresh_tokens.pop(form["refresh_token"], None)
            if user is None or user in self.disabled:
                return None
        else:
            request = self.codes.pop(form["code"], {})
            proof = encoded(hashlib.sha256(form["code_verifier"].encode()).digest()), form["redirect_uri"]
            if proof != (request.get("code_challenge"), request.get("redirect_uri")):
                return None
            user, claims = request["user"], {"aud": CLIENT, "nonce": request["nonce"], "exp": time.time() + 600}
            answer["id_token"] = self.signed(user, claims | self.id_claims, self.id_header)
        answer["access_token"] = self.signed(user, {"aud": AUDIENCE} | self.access_claims, {})
        if self.gives_refresh_tokens:
            answer["refresh_token"] = secrets.token_urlsafe()
            self.refresh_tokens[answer["refresh_token"]] = user
        self.issued += answer.values()
        return answer | {"token_type": "Bearer"}


class Handler(BaseHTTPRequestHandler):
    server: Provider

    def log_message(self, *_: Any) -> None:
        pass

    def send(self, status: int, body: Any, **headers: str) -> None:
        is_page = isinstance(body, str)
        data = (body if is_page else json.dumps(body)).encode()
        self.send_response(status)
        usual = {"Content-Type": "text/html" if is_page else "application/json", "Content-Length": str(len(data))}
        for name, value in (usual | headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self) -> None:
        provider, target = self.server, urlsplit(self.path)
        page, query = target.path.removeprefix("/realm/"), dict(parse_qsl(target.query))
        if provider.is_away:
            self.send(503, "<h1>Away</h1>")
        elif page == ".well-known/openid-configuration":
            pages = ("authorization", "token", "revocation", "end_session")
            endpoints = {f"{page}_endpoint": f"{provider.issuer}/{page}" for page in pages}
            usual = {"issuer": provider.issuer, "jwks_uri": f"{provider.issuer}/keys"}
            self.send(200, usual | endpoints | provider.document)
        elif page == "keys":
            key = {"kty": "RSA", "n": encoded(provider.modulus), "e": "AQAB", "kid": provider.key_id}
            self.send(200, {"keys": [key]})
        elif page == "authorization" and "user" in query:
            self.send(302, "", Location=provider.authorize(query))
        elif page == "authorization":
            kept = "".join(f'<input type=hidden name={name} value="{html.escape(query[name])}">' for name in query)
            self.send(200, f"<main><h1>Provider</h1><form>{kept}<input name=user></form></main>")
        elif page == "end_session":
            self.send(200, "<main><h1>Logged out at the provider</h1></main>")
        else:
            self.send(404, "")

    def do_POST(self) -> None:
        provider, form = self.server, dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        basic = "Basic " + base64.b64encode(f"{CLIENT}:{quote_plus(provider.secret)}".encode()).decode()
        is_client = {
            "client_secret_basic": self.headers["Authorization"] == basic,
            "client_secret_post": (form.get("client_id"), form.get("client_secret")) == (CLIENT, provider.secret),
            "none": form.get("client_id") == CLIENT and "Authorization" not in self.headers,
        }
        if provider.is_away:
            provider.missed_refreshes += "refresh_token" in form
            self.send(503, "<h1>Away</h1>")
        elif not is_client[provider.document.get("token_endpoint_auth_methods_supported", ["client_secret_basic"])[0]]:
            provider.refused_clients += 1
            self.send(401, {"error": "invalid_client"})
        elif self.path == "/realm/revocation":
            provider.refresh_tokens.pop(form["token"], None)
            self.send(200, "")
        elif "refresh_token" in form and form.get("scope", "") != provider.refresh_scope:
            self.send(400, {"error": "invalid_scope"})
        elif tokens := provider.tokens(form):
            self.send(200, tokens)
        else:
            # Some providers repeat the secret that they refuse.
            refused = form.get("refresh_token") or form["code"]
            self.send(400, {"error": "invalid_grant", "error_description": f"Not valid: {refused}"})
