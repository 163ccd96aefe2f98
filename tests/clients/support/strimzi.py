"""A pod as Strimzi makes it, without Kubernetes: its files, its variables, and a mock of the API server."""

import base64
import json
import os
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from support.node import Process, binary, free_ports, until

INSTALL = Path(__file__).parents[3] / "config/container/install"
TOKEN = "token-of-the-pod"


def certificate(folder: Path, name: str, authority: str | None = None) -> None:
    """Makes NAME.crt and NAME.key for this machine."""
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    command += ["-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt"]
    if authority:
        command += ["-CA", f"{authority}.crt", "-CAkey", f"{authority}.key"]
        command += ["-addext", "basicConstraints=CA:false", "-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run(command, cwd=folder, check=True, capture_output=True)


class ApiServer(ThreadingHTTPServer):
    """Serves objects by their paths below the namespace. It forbids all others, as a role with names does."""

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), ApiHandler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(folder / "api.crt", folder / "api.key")
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.objects: dict[str, dict[str, str]] = {}
        self.failures_left = 0
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def add_secret(self, name: str, *files: Path) -> None:
        self.objects[f"secrets/{name}"] = {file.name: base64.b64encode(file.read_bytes()).decode() for file in files}


class ApiHandler(BaseHTTPRequestHandler):
    server: ApiServer

    def do_GET(self) -> None:
        data = self.server.objects.get(self.path.removeprefix("/api/v1/namespaces/n/"))
        status = 401 if self.headers["Authorization"] != f"Bearer {TOKEN}" else 200 if data else 403
        if self.server.failures_left:
            self.server.failures_left, status = self.server.failures_left - 1, 503
        body = json.dumps({"data": data} if status == 200 else {"kind": "Status"}).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        pass


class Pod(Process):
    """A combined node with two volumes, behind the scripts of the image that has Kafka too."""

    def __init__(self, root: Path) -> None:
        self.root, self.home = root, root / "opt/kafka"
        self.given = self.home / "custom-config"
        for folder in (self.given, root / "bin", root / "tmp", root / "data-0", root / "data-1"):
            folder.mkdir(parents=True)
        for name in ("run", "liveness", "readiness"):
            (self.home / f"kafka_{name}.sh").write_text(f"#!/bin/sh\necho {name} of Kafka\n")
            (self.home / f"kafka_{name}.sh").chmod(0o755)
        subprocess.run([INSTALL, "--beside-strimzi", root], check=True)
        # The scripts name each other by their paths in the image.
        for script in self.home.glob("*.sh"):
            script.write_text(script.read_text().replace(" /opt/", f" {root}/opt/"))
        (root / "bin/vltava").symlink_to(Path(binary()).resolve())
        certificate(root, "ca")
        for name in ("api", "c-pool-0", "operator"):
            certificate(root, name, "ca")
        (root / "token").write_text(TOKEN + "\n")
        self.api = ApiServer(root)
        self.api.add_secret("c-pool-0", root / "c-pool-0.crt", root / "c-pool-0.key")
        self.api.add_secret("c-cluster-ca-cert", root / "ca.crt")
        control, self.port, self.agent_port, self.metrics_port = free_ports(4)
        self.address = f"127.0.0.1:{self.port}"
        self.settings = self.usual_settings(control)
        self.variables = {
            "PATH": f"{root}/bin:{os.environ['PATH']}",
            "USE_VLTAVA": "true",
            "TMPDIR": str(root / "tmp"),
            "HOSTNAME": "c-pool-0",
            "KAFKA_HOME": str(self.home),
            "KAFKA_CLUSTER_NAME": "c",
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": str(self.api.server_port),
            "KUBERNETES_NAMESPACE": "n",
            "KUBERNETES_CERTS_CA_FILE": str(root / "ca.crt"),
            "KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN": str(root / "token"),
            "VLTAVA_STRIMZI_AGENT_LISTENER": f"127.0.0.1:{self.agent_port}",
        }
        (self.given / "cluster.id").write_text("-3RyaW16aS1jbHVzdGVyMQ")
        (self.given / "metadata.version").write_text("4.3-IV0")
        (self.given / "log4j2.properties").write_text("rootLogger.level=INFO\n")

    def usual_settings(self, control: int) -> dict[str, str]:
        tls = "listener.name.controlplane-9090.ssl."
        return {
            "node.id": "0",
            "process.roles": "broker,controller",
            "controller.listener.names": "CONTROLPLANE-9090",
            "controller.quorum.voters": f"0@127.0.0.1:{control}",
            "listeners": f"CONTROLPLANE-9090://127.0.0.1:{control},PLAIN-9092://{self.address}",
            "listener.security.protocol.map": "CONTROLPLANE-9090:SSL,PLAIN-9092:PLAINTEXT",
            "inter.broker.listener.name": "PLAIN-9092",
            "sasl.enabled.mechanisms": "",
            "min.insync.replicas": "1",
            "log.dirs": f"{self.root}/data-0/kafka-log0,{self.root}/data-1/kafka-log0",
            "metadata.log.dir": f"{self.root}/data-0/kafka-log0",
            "config.providers": "strimzisecrets,maps",
            "config.providers.strimzisecrets.class": "io.strimzi.kafka.KubernetesSecretConfigProvider",
            "config.providers.maps.class": "io.strimzi.kafka.KubernetesConfigMapConfigProvider",
            tls + "client.auth": "required",
            tls + "keystore.type": "PEM",
            tls + "keystore.key": "${strimzisecrets:n/c-pool-0:c-pool-0.key}",
            tls + "keystore.certificate.chain": "${strimzisecrets:n/c-pool-0:c-pool-0.crt}",
            tls + "truststore.type": "PEM",
            tls + "truststore.certificates": "${strimzisecrets:n/c-cluster-ca-cert:*.crt}",
        }

    def write_settings(self) -> None:
        (self.given / "server.config").write_text("\n".join(f"{key}={value}" for key, value in self.settings.items()))

    def call(self, script: str) -> subprocess.CompletedProcess[str]:
        command = [self.home / f"kafka_{script}.sh"]
        return subprocess.run(command, env=self.variables, capture_output=True, text=True, timeout=60, check=False)

    def log(self) -> str:
        return (self.root / "log").read_text()

    def start(self) -> None:
        """Runs the start script, and waits for the readiness probe."""
        self.write_settings()
        self.spawn([str(self.home / "kafka_run.sh")], str(self.root / "log"), env=self.variables)
        until("the pod is ready", lambda: self.process.poll() is not None or self.call("readiness").returncode == 0)
        assert self.process.poll() is None, self.log()
