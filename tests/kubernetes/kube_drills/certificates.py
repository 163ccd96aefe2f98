"""Certificates and their Secrets, and the drill in which the chart's nodes get a new one."""

import base64
import json
import socket
import ssl
from pathlib import Path

from kube_drills.commands import run, until
from kube_drills.drill import Drill, runs
from kube_drills.release import Release
from rig.api import Object


def issue(folder: Path, name: str, subject: str, authority: str = "", hosts: tuple[str, ...] = ()) -> tuple[str, str]:
    """Writes NAME.crt and NAME.key, and returns their texts. Without an authority the certificate is one."""
    certificate, key = folder / f"{name}.crt", folder / f"{name}.key"
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-sha512", "-subj", subject]
    if authority:
        command += ["-CA", f"{folder}/{authority}.crt", "-CAkey", f"{folder}/{authority}.key"]
        command += ["-addext", "basicConstraints=CA:false"]
    if hosts:
        command += ["-addext", "subjectAltName=" + ",".join(f"DNS:{host}" for host in hosts)]
    run(*command, "-out", certificate, "-keyout", key)
    return certificate.read_text(), key.read_text()


def secret(name: str, files: dict[str, str]) -> Object:
    data = {key: base64.b64encode(text.encode()).decode() for key, text in files.items()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data}


def certificate(drill: Drill) -> None:
    """A new certificate and key in the Secret reach every port of every node, and nothing restarts."""
    authority, _ = issue(drill.folder, "ca", "/CN=authority")

    def renew() -> bytes:
        text, key = issue(drill.folder, "tls", "/CN=nodes", "ca", (f"*.{drill.name}.svc", drill.name))
        files = {"tls.crt": text, "tls.key": key, "ca.crt": authority}
        drill.kubectl("apply", "--filename=-", given=json.dumps(secret("nodes", files)))
        return ssl.PEM_cert_to_DER_cert(text)

    def presented(host: str, port: int) -> bytes | None:
        context = ssl.create_default_context(cadata=authority)
        context.load_cert_chain(drill.folder / "tls.crt", drill.folder / "tls.key")
        with (
            socket.create_connection((host, port), 30) as plain,
            context.wrap_socket(plain, server_hostname=host) as tls,
        ):
            return tls.getpeercert(binary_form=True)

    old = renew()
    trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(drill.folder / "ca.crt")}
    release = Release(drill, {"tls.enabled": "true", "tls.secret": "nodes"}, {"security.protocol": "SSL"} | trust)
    with drill.step("a new certificate"):
        before = runs(release.pods())
        places = [(f"{pod}.{drill.name}.svc", port) for pod in before for port in (9090, 9091, 9092)]
        assert [presented(*place) for place in places] == [old] * 9
        new = renew()
        until("the new certificate on all ports", lambda: all(presented(*place) == new for place in places))
        release.settle()
        assert runs(release.pods()) == before, "a node has restarted"
    with drill.step("a Secret of another authority is refused"):
        text, key = issue(drill.folder, "other", "/CN=other")
        other = secret("other", {"tls.crt": text, "tls.key": key, "ca.crt": text})
        drill.kubectl("apply", "--filename=-", given=json.dumps(other))
        assert "could not reach" in str(release.helm("upgrade", "--set=tls.secret=other").exception())
        release.upgrade({"topics.later.partitions": 1})
        assert runs(release.pods()) == before, "a node has restarted"
