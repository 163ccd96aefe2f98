"""The drills of scripts/drill platform, and the secured cluster that two of them share."""

import io
import json
import os
import shlex
import ssl
import struct
import tempfile
from base64 import b64encode
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

import fastavro

from drills.mirror_cluster import CLUSTER_IDS, Region, Stage, output_of, stage_in
from support import TOP
from support.node import binary, write_properties
from support.nodes import Nodes

SAMPLES = TOP / "config/platforms"
SCRAM = "SCRAM-SHA-512"


def perform(drill: Callable[[Stage], None]) -> None:
    with tempfile.TemporaryDirectory() as folder, stage_in(Path(folder)) as stage:
        drill(stage)


def encoded(schema_id: int, schema: Any, record: dict[str, Any]) -> bytes:
    out = io.BytesIO()
    fastavro.schemaless_writer(out, schema, record)
    return struct.pack(">bi", 0, schema_id) + out.getvalue()


class Secured(Nodes):
    """A cluster with TLS on each path, passwords and ACLs. A password is its user's name."""

    def __init__(self, stage: Stage, name: str, roles: dict[int, str], host: str = "127.0.0.1") -> None:
        output_of(str(TOP / "scripts/make-certs"), str(stage.directory), f"{name}={host}")
        self.trust, self.host, keys = stage.directory / "trust.pem", host, stage.directory / f"{name}.keys"
        keys.touch(0o600)
        keys.write_text(output_of(binary(), "master-keys", "new", "customers-1"))
        settings = Region.settings(sum("broker" in its for its in roles.values())) | {
            "listener.security.protocol.map": "CLIENTS:SASL_SSL,CONTROLLER:SSL",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": stage.directory / f"{name}.pem",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.trust,
            "listener.name.controller.ssl.client.auth": "required",
            "listener.name.controller.ssl.principal.mapping.rules": f"RULE:^.*CN={name}.*$/admin/",
            "sasl.enabled.mechanisms": SCRAM,
            "sasl.mechanism.inter.broker.protocol": SCRAM,
            "listener.name.clients.scram-sha-512.sasl.jaas.config": self.login("admin")["sasl.jaas.config"],
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:admin",
            "schema.registry.security.protocol": "SSL",
            "encryption.keys.location": keys,
            "iceberg.location": stage.directory / name / "lake",
            "iceberg.commit.interval.ms": 1000,
        }
        settings["default.replication.factor"] = settings["offsets.topic.replication.factor"]
        super().__init__(stage.directory / name, roles, settings, "CLIENTS")
        self.registry = f"https://{host}:{self.open_http('schema.registry.listener')[1]}"
        self.address = self.address.replace("127.0.0.1", host)
        for node in self.servers.values():
            node.settings = {key: str(value).replace("127.0.0.1", host) for key, value in node.settings.items()}
            node.format("--add-scram", f"{SCRAM}=[name=admin,password=admin]", cluster_id=CLUSTER_IDS[name])
        stage.stack.callback(self.end)

    def login(self, user: str) -> dict[str, str]:
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        return {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": SCRAM,
            "sasl.jaas.config": f'{module} required username="{user}" password="{user}";',
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": str(self.trust),
        }

    def client(self) -> dict[str, Any]:
        """The administrator's settings for librdkafka."""
        login = {"sasl.mechanism": SCRAM, "sasl.username": "admin", "sasl.password": "admin", "log_level": 0}
        return login | {
            "bootstrap.servers": self.address,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.trust),
        }

    def tool(self, line: str, user: str = "admin") -> str:
        write_properties(file := self.directory / "client", self.login(user))
        where = ["--bootstrap-server", self.address, "--command-config", str(file)]
        return output_of(binary(), *shlex.split(line), *where, seconds=600)

    def register(self, topic: str, schema: Any) -> int:
        headers = {"Authorization": f"Basic {b64encode(b'admin:admin').decode()}", "Content-Type": "application/json"}
        body = json.dumps({"schema": json.dumps(schema)}).encode()
        opener = build_opener(ProxyHandler({}), HTTPSHandler(context=ssl.create_default_context(cafile=self.trust)))
        return int(
            json.load(opener.open(Request(f"{self.registry}/subjects/{topic}-value/versions", body, headers)))["id"]
        )


def apply_samples(premises: Secured, cloud: Secured) -> None:
    os.environ.update(CLOUD_ADDRESS=cloud.address, CLOUD_AUTHORITY=str(cloud.trust))
    os.environ.update({f"{user.upper()}_PASSWORD": user for user in ("cloud", "premises", "analyst")})
    cloud.tool(f"apply {SAMPLES}/cloud.yaml")
    premises.tool(f"apply {SAMPLES}/premises.yaml")
