"""Logins by IAM, at a local server that compares each token with that of Amazon's signer."""

import base64
import os
import socket
import ssl
import struct
import threading
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer
from typing import Any
from unittest import mock
from urllib.parse import parse_qsl

import pytest
from aws_msk_iam_sasl_signer import MSKAuthTokenProvider
from botocore.credentials import CredentialProvider, Credentials

from drills.mirror_cluster import Link, Region, output_of, run, stage_in
from support import TOP
from support.node import binary, free_ports, until, write_properties

KEYS = {"AWS_ACCESS_KEY_ID": "AKIDEXAMPLE", "AWS_SECRET_ACCESS_KEY": "a/b+c", "AWS_SESSION_TOKEN": "d/e+f="}
REGION, SESSION_MS = "eu-west-1", 2000
SIGNING = threading.Lock()


def parts(token: str) -> dict[str, str]:
    address, query = base64.urlsafe_b64decode(token + "==").decode().split("?")
    return {key: value for key, value in parse_qsl(query) if key != "User-Agent"} | {"": address}


def is_amazons(token: str) -> bool:
    time = datetime.strptime(parts(token)["X-Amz-Date"], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
    # With given credentials the signer asks no server.
    provider = mock.Mock(CredentialProvider, load=lambda: Credentials(*KEYS.values()))
    with SIGNING, mock.patch("botocore.auth.get_current_datetime", return_value=time):
        expected, _ = MSKAuthTokenProvider.generate_auth_token_from_credentials_provider(REGION, provider)
    return parts(token) == parts(expected)


class Gate(ThreadingTCPServer):
    """Ends TLS and SASL, and passes all later requests on to a node."""

    daemon_threads = True

    def __init__(self, certificate: Path, node: int) -> None:
        super().__init__(("127.0.0.1", 0), Login)
        self.node, self.logins, self.tls = node, 0, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(certificate)


def frame(stream: Any) -> bytes:
    size = stream.read(4)
    return bytes(size + stream.read(struct.unpack(">i", size)[0]))


class Login(BaseRequestHandler):
    server: Gate

    def handle(self) -> None:
        with suppress(OSError, struct.error), self.server.tls.wrap_socket(self.request, server_side=True) as client:
            requests = client.makefile("rb")
            assert (asked := frame(requests)).endswith(b"OAUTHBEARER")
            client.sendall(struct.pack(">i4shi", 10, asked[8:12], 0, 0))
            is_valid = is_amazons((asked := frame(requests)).split(b"Bearer ")[1].strip(b"\1").decode())
            self.server.logins += 1
            client.sendall(struct.pack(">i4shhiq", 20, asked[8:12], 0 if is_valid else 58, -1, 0, SESSION_MS))
            with socket.create_connection(("127.0.0.1", self.server.node)) as node, node.makefile("rb") as answers:
                while is_valid:
                    node.sendall(frame(requests))
                    client.sendall(frame(answers))


def test_tools_and_links_log_in_and_a_token_goes_only_to_listed_hosts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in (KEYS | {"AWS_REGION": REGION, "AWS_EC2_METADATA_DISABLED": "true"}).items():
        monkeypatch.setenv(name, value)
    output_of(str(TOP / "scripts/make-certs"), str(tmp_path))
    with Gate(tmp_path / "node.pem", *free_ports(1)) as gate, stage_in(tmp_path) as stage:
        threading.Thread(target=gate.serve_forever, daemon=True).start()
        stage.stack.callback(gate.shutdown)
        msk, port = Region(stage, "source"), gate.server_address[1]
        msk.node.add_listener("IAM", gate.node, port)
        msk.format().start().create("orders", 1)
        here = Region(stage, "destination").format(more={1: {"mirror.aws.hosts": "127.0.0.1"}}).start()
        tls = {
            "security.protocol": "SASL_SSL",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": tmp_path / "trust.pem",
        }
        iam = tls | {
            "sasl.mechanism": "AWS_MSK_IAM",
            "sasl.jaas.config": "software.amazon.msk.auth.iam.IAMLoginModule required;",
            "sasl.client.callback.handler.class": "software.amazon.msk.auth.iam.IAMClientCallbackHandler",
        }
        link = Link("msk", msk, here).configure("--create", iam | {"bootstrap.servers": f"localhost:{port}"})
        until("the host is refused", lambda: "mirror.aws.hosts" in str(link.ask("--describe")))
        assert gate.logins == 0
        link.configure("--alter", iam | {"bootstrap.servers": f"127.0.0.1:{port}"}).start("orders")
        link.until("orders", "it has caught up", lambda found: found[0]["lag"] == 0)
        before = gate.logins
        until("the link logs in again before its sessions end", lambda: gate.logins > before + 1)

        def topics(settings: dict[str, Any]) -> str:
            write_properties(file := tmp_path / "client", settings)
            done = run(
                binary(), "topics", "--list", "--bootstrap-server", f"127.0.0.1:{port}", "--command-config", str(file)
            )
            return done.stdout + done.stderr

        handler = "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler"
        assert (
            topics(iam)
            == topics(tls | {"sasl.mechanism": "OAUTHBEARER", "sasl.login.callback.handler.class": handler})
            == "orders\n"
        )
        assert "needs security.protocol=SASL_SSL" in topics(iam | {"security.protocol": "SASL_PLAINTEXT"})
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
        assert "Authentication" in topics(iam)
