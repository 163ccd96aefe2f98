"""A saved test cluster that a release leaves for later ones, with a masked topic, a role, and a wrapped master key.

Beside it are the key file, the memory of the stand-in for Vault, and the directory of a node that waits to format it.
"""

import json
import os
import subprocess
import tarfile
from contextlib import closing
from pathlib import Path

from confluent_kafka import Producer

from support import vault
from support.dev_test import Dev, fetch_request
from support.masked_site import SECRET, TAGGED, USERS, person
from support.node import Process, binary, free_ports, listens, overrides, stored_records, until
from support.released_data import BEGINNING_MS
from support.web import Web

ARCHIVE = "saved.tar.xz"
PARTS = ["saved", "keys", "vault.json", "joining"]
LOGINS = " ".join(f'user_{user}="{user}"' for user in USERS)
SETTINGS = [
    "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms=PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config="
    f"org.apache.kafka.common.security.plain.PlainLoginModule required {LOGINS};",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "authorizer.groups.enable=true",
    "super.users=User:ANONYMOUS;User:admin",
]
# Principals, and the topics that they may read. ann may see the tag only by her role.
READERS = [("User:*", "people"), ("Role:auditor", "/tags/PII/people"), ("User:ann", "/roles/auditor")]


def start(folder: Path, keeper: vault.StandIn, *options: str) -> Dev:
    login = [f"{key}={value}" for key, value in vault.approle(keeper).items()]
    dev = Dev(folder, *overrides(*SETTINGS, *login, f"encryption.keys.location={folder}/keys"), *options)
    assert dev.first["ok"], dev.first
    return dev


def promise(folder: Path) -> str:
    """The `joining.properties` of a node whose founder never answers."""
    node, [port] = Process(), free_ports(1)
    settings = ["node.id=2", "process.roles=controller", "controller.listener.names=CONTROLLER"]
    settings += [f"listeners=CONTROLLER://127.0.0.1:{port}", f"log.dirs={folder}/joining"]
    # The file has the founder's address, so that must be the same in each run. Nothing can listen on port 0.
    settings += ["controller.quorum.auto.format.enable=true", "controller.quorum.bootstrap.servers=127.0.0.1:0"]
    (file := folder / "node.properties").write_text("\n".join(settings))
    node.spawn([binary(), "server", str(file)], f"{file}.log")
    try:
        until("the node waits", lambda: node.process.poll() is not None or listens(port))
        assert node.process.poll() is None, Path(f"{file}.log").read_text()
    finally:
        node.end()
    return (folder / "joining/joining.properties").read_text()


def write(folder: Path) -> None:
    folder.mkdir()
    promise(folder)
    with closing(vault.StandIn(folder / "vault")) as keeper:
        wrap = [binary(), "master-keys", "new", "people", "--wrap"]
        (folder / "keys").write_bytes(subprocess.check_output(wrap, env=os.environ | vault.variables(keeper)))
        (folder / "vault.json").write_text(json.dumps(keeper.plaintexts))
        with closing(start(folder, keeper)) as dev, closing(dev.connect()) as admin:
            admin.login("admin", "admin")
            read = {"resource_type": 2, "resource_pattern_type": 3, "host": "*", "operation": 3, "permission_type": 3}
            acls = [read | {"principal": reader, "resource_name": name} for reader, name in READERS]
            admin.ask("CreateAcls", 2, {"creations": acls})
            web = Web(int(dev.first["schema_registry"].rsplit(":", 1)[1]), "admin:admin")
            schema = web.ok("POST", "/subjects/people-value/versions", {"schema": json.dumps(TAGGED)})["id"]
            dev.do("topic people masked.tags=PII encryption.key=people retention.ms=-1")
            login = {"sasl_mechanism": "PLAIN", "sasl_username": "admin", "sasl_password": "admin"}
            producer = Producer(dev.client(security_protocol="SASL_PLAINTEXT", **login))
            producer.produce("people", person(schema, 1), timestamp=BEGINNING_MS)
            assert producer.flush(60) == 0
            dev.do(f"save {folder}/saved")


def records_for(dev: Dev, user: str) -> bytes:
    """The batches that a user gets, as soon as the node has its key and its schemas."""
    found: list[bytes] = []

    def has_records() -> bool:
        answer = connection.ask("Fetch", 12, fetch_request("people"))
        found.append(answer["responses"][0]["partitions"][0]["records"])
        return bool(found[-1])

    with closing(dev.connect()) as connection:
        connection.login(user, user)
        until(f"{user} gets records", has_records)
    return found[-1]


def check(release: Path, folder: Path) -> None:
    with tarfile.open(release / ARCHIVE) as packed:
        packed.extractall(folder, filter="data")
    assert (folder / "joining/joining.properties").read_text() == promise(folder)
    assert SECRET.encode() not in stored_records(folder / "saved")
    with closing(vault.StandIn(folder / "vault")) as keeper:
        keeper.plaintexts = json.loads((folder / "vault.json").read_text())
        with closing(start(folder, keeper, "--from", str(folder / "saved"))) as dev:
            clear, masked = records_for(dev, "ann"), records_for(dev, "bob")
    assert SECRET.encode() in clear and SECRET.encode() not in masked and b"person 1" in masked
