"""The samples of docs/join/hybrid.md through faults. It must begin in an empty network namespace, the premises'."""

import gzip
import json
import socket
import subprocess
import time
from collections import Counter
from pathlib import Path
from typing import Any

import duckdb
import fastavro
from confluent_kafka import Producer

from drills.mirror_cluster import Stage, batches_of, output_of, run
from drills.platforms import SAMPLES, Secured, apply_samples, encoded, perform
from support.lake import extensions
from support.node import binary, until
from support.nodes import Member, split
from support.web import Web

PREMISES, CLOUD = "192.0.2.1", "192.0.2.2"
PLANTED = [f"planted-{what}" for what in ("customer", "name", "header", "trace", "card", "subject", "topic")]


def build_network(stage: Stage) -> list[str]:
    """Returns the beginning of a command that runs in the cloud."""
    assert all(name == "lo" for _, name in socket.if_nameindex()), "run scripts/drill platform"
    holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"], stdout=subprocess.PIPE)
    stage.stack.callback(holder.kill)
    assert holder.stdout and holder.stdout.readline()
    there = ["nsenter", "--net", f"--target={holder.pid}"]
    output_of(*f"ip link add wan type veth peer name wan netns {holder.pid}".split())
    for where, host in ([], PREMISES), (there, CLOUD):
        output_of(*where, "sh", "-ec", f"ip link set lo up; ip address add {host}/24 dev wan; ip link set wan up")
    drop_inbound("tcp flags & (syn | ack) == syn")
    return there


def drop_inbound(packets: str, *where: str) -> None:
    chain = f"chain input {{ type filter hook input priority 0; iifname wan {packets} drop; }}"
    output_of(*where, "nft", f"flush ruleset; table ip firewall {{ {chain}; }}")


class Bank:
    """Writes profiles and payments, and knows the sums by country."""

    def __init__(self, site: Secured) -> None:
        self.site, self.sums, self.customers = site, Counter[str](), 0
        self.producer = Producer(site.client() | {"enable.idempotence": True, "compression.type": "gzip"})
        self.schemas = {
            f"{name}s": json.loads((SAMPLES / f"{name}.avsc").read_text()) for name in ("profile", "payment")
        }
        self.ids = {topic: site.register(topic, schema) for topic, schema in self.schemas.items()}

    def add_field(self) -> None:
        self.schemas["payments"]["fields"].append({"name": "card", "type": "string", "default": ""})
        self.ids["payments"] = self.site.register("payments", self.schemas["payments"])

    def write(self) -> None:
        errors: list[Any] = []
        for _ in range(500):
            self.customers += 1
            key, country = f"planted-customer-{self.customers}", f"country {self.customers % 7}"
            record = {
                "customer": key,
                "name": "planted-name",
                "country": country,
                "cents": self.customers,
                "card": "planted-card",
            }
            self.sums[country] += 3 * self.customers
            for topic in "profiles", "payments", "payments", "payments":
                value = encoded(self.ids[topic], self.schemas[topic], record)
                headers: Any = {"planted-header": "planted-trace"}
                self.producer.produce(
                    topic, value, key, headers=headers, on_delivery=lambda error, _: errors.append(error)
                )
        assert self.producer.flush(120) == 0 and not any(errors)


def sums_in(cloud: Secured) -> Any:
    """The result of the analyst's query, or its error."""
    with duckdb.connect(config={"autoinstall_known_extensions": False}) as db:
        for file in extensions():
            db.load_extension(file)
        db.sql(f"CREATE SECRET (TYPE http, EXTRA_HTTP_HEADERS MAP {Web(0, 'analyst:analyst').login})")
        db.sql(f"SET ca_cert_file = '{cloud.trust}'")
        both = "lake.kafka.bank_profiles JOIN lake.kafka.bank_payments USING (customer)"
        try:
            db.sql(f"ATTACH '' AS lake (TYPE iceberg, ENDPOINT '{cloud.registry}/iceberg', AUTHORIZATION_TYPE 'none')")
            return dict(db.sql(f"SELECT country, sum(cents) FROM {both} GROUP BY 1").fetchall())
        except duckdb.Error as error:
            return error


def payments_in(cloud: Secured) -> int:
    files = cloud.directory.glob("*/data/bank.payments-*/*.log")
    ends = sorted((file.parent.name, batch.end) for file in files for batch in batches_of(file.read_bytes()))
    return sum(dict(ends).values())


def unpacked(file: Path) -> str:
    raw = file.read_bytes()
    if file.suffix == ".log" and file.stem.isdigit():
        # The last bits of a batch's attributes name its codec.
        return repr([gzip.decompress(batch.data[61:]) for batch in batches_of(raw) if batch.data[22] & 7])
    if raw.startswith(b"PAR1"):
        return repr(duckdb.read_parquet(str(file)).to_arrow_table().to_pylist())
    if raw.startswith(b"Obj\1"):
        with file.open("rb") as stream:
            return repr(list(fastavro.reader(stream)))
    return repr(gzip.decompress(raw)) if raw.startswith(b"\x1f\x8b") else ""


def planted_in(site: Secured) -> dict[str, Path]:
    files = [file for file in site.directory.rglob("*") if file.is_file()]
    print(f"searching {len(files)} files of the {site.directory.name}", flush=True)
    contents = ((file, bytes(file) + file.read_bytes() + unpacked(file).encode()) for file in files)
    return {word: file for file, content in contents for word in PLANTED if word.encode() in content}


def drill(stage: Stage) -> None:
    there = build_network(stage)
    premises, cloud = Secured(stage, "source", split(3), PREMISES), Secured(stage, "destination", split(3), CLOUD)

    def start(*nodes: Member) -> None:
        for node in nodes:
            where = there if node in cloud.servers.values() else []
            node.spawn([*where, binary(), "server", node.file], node.file + ".log")

    def agree(after: str) -> None:
        began = time.monotonic()
        while (found := sums_in(cloud)) != bank.sums:
            assert time.monotonic() - began < 180, f"{found}\n{bank.sums}\n{cloud.tool('cluster-mirrors --describe')}"
            time.sleep(1)
        print(
            f"{after}: the sums of {bank.customers} customers agree after {time.monotonic() - began:.0f} s", flush=True
        )

    start(*premises.servers.values(), *cloud.servers.values())
    until(
        "all brokers serve", lambda: all(it.tool("broker-api-versions").count("(id: ") == 3 for it in (premises, cloud))
    )
    knock = ["timeout", "2", "bash", "-c", f": </dev/tcp/{PREMISES}/{premises.ports[1]}"]
    assert (run(*knock).returncode, run(*there, *knock).returncode) == (0, 124), "the firewall must drop connections"
    apply_samples(premises, cloud)
    premises.tool("topics --create --topic planted-topic")
    premises.register("planted-subject", "string")
    bank = Bank(premises)
    bank.write()
    agree("at first")
    drop_inbound("")
    drop_inbound("", *there)
    for _ in range(8):
        bank.write()
        time.sleep(5)
    assert payments_in(cloud) == 1500, "only those from before the cut"
    drop_inbound("tcp flags & (syn | ack) == syn")
    output_of(*there, "nft", "flush ruleset")
    agree("a link that was cut for 40 s")
    bank.add_field()
    for id_ in 1, 2, 3:
        bank.write()
        victims = [site.servers[node] for site in (premises, cloud) for node in (id_, id_ + 10)]
        for node in victims:
            node.kill()
        bank.write()
        start(*victims)
        agree(f"a new field, and broker {id_} and a controller killed on both sides")
    premises.end()
    cloud.end()
    assert set(planted_in(premises)) == set(PLANTED), "the search must find each value where it belongs"
    assert not (leaks := planted_in(cloud)), leaks
    print("nothing planted is in the cloud")


if __name__ == "__main__":
    perform(drill)
