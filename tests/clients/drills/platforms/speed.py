"""Measures pseudonyms beside blanks, a link that the source opens beside an ordinary one, and `vltava plan`."""

import json
import os
import time
from statistics import median
from typing import Any

from confluent_kafka import Producer

from drills.mirror_cluster import Stage
from drills.platforms import Secured, encoded, perform
from support.node import until
from support.nodes import combined

RECORDS, ROUNDS, TOPICS = 2_000_000, 5, 5000


def apply(site: Secured, files: Any) -> None:
    (file := site.directory / "files.yaml").write_text(json.dumps(files))
    site.tool(f"apply --prune {file}")


def fill(site: Secured) -> None:
    """Writes records of 255 bytes, with two tagged fields of ten."""
    acls = [
        {"resource": kind, "name": name, "operations": ["Read", "DescribeConfigs"]}
        for kind, name in (("topic", "people"), ("group", "*"))
    ]
    os.environ["CLOUD_PASSWORD"] = "cloud"
    users = {"cloud": {"password": "${env:CLOUD_PASSWORD}", "acls": acls}}
    apply(site, {"owner": "data", "topics": {"people": {}}, "users": users})
    fields = [{"name": f"f{at}", "type": "string", "confluent:tags": ["PII"] * (at < 2)} for at in range(10)]
    schema = {"type": "record", "name": "Person", "fields": fields}
    record = encoded(site.register("people", schema), schema, {f"f{at}": "x" * 24 for at in range(10)})
    producer = Producer(site.client() | {"queue.buffering.max.messages": RECORDS, "linger.ms": 50})
    for number in range(RECORDS):
        producer.produce("people", record.replace(b"x" * 24, b"%024d" % number), b"%024d" % number)
    assert producer.flush(120) == 0


def copying_rate(source: Secured, here: Secured, name: str, is_opened: bool) -> float:
    """In MB/s, from the first byte to the last."""
    config = {key: it for key, it in source.login("cloud").items() if not (is_opened and key.startswith("ssl."))}
    config["mirror.topic.prefix"] = f"{name}."
    config |= {"mirror.opened.by": "User:admin"} if is_opened else {"bootstrap.servers": source.address}
    offer = {"bootstrap.servers": here.address, "mirror.offer.listener": "CLIENTS", "mirror.offer.user": "User:cloud"}
    apply(here, {"links": {name: {"config": config}}})
    apply(source, {"links": {name: {"config": here.login("admin") | offer}} if is_opened else {}})
    here.tool(f"cluster-mirrors --start --mirror {name} --topics people")

    def size(site: Secured, topic: str) -> int:
        return sum(file.stat().st_size for file in site.servers[1].data.glob(f"{topic}-0/*.log"))

    until("it has begun", lambda: size(here, f"{name}.people"))
    began, rest = time.monotonic(), size(source, "people") - size(here, f"{name}.people")
    until("all is copied", lambda: size(here, f"{name}.people") >= size(source, "people"), 300)
    rate = rest / 1e6 / (time.monotonic() - began)
    here.tool(f"cluster-mirrors --stop --now --mirror {name}")
    here.tool(f"topics --delete --topic {name}.people")
    return rate


def masking_cost(site: Secured) -> float:
    """The broker's CPU for a record, in microseconds."""
    before = site.servers[1].cpu_seconds()
    assert f" {RECORDS}," in site.tool(f"consumer-perf-test --topic people --num-records {RECORDS}", "cloud")
    return (site.servers[1].cpu_seconds() - before) * 1e6 / RECORDS


def show(what: str, values: Any) -> None:
    print(f"{what}: {median(values):.2f} ({min(values):.2f} to {max(values):.2f})", flush=True)


def drill(stage: Stage) -> None:
    source, here = (Secured(stage, name, combined(1)).start() for name in ("source", "destination"))
    fill(source)
    rates = [copying_rate(source, here, f"link{at}", bool(at % 2)) for at in range(2 * ROUNDS)]
    show("an ordinary link, MB/s", rates[::2])
    show("a link that the source opens, MB/s", rates[1::2])
    for what, settings in {
        "two blanks": "masked.tags=PII",
        "two pseudonyms": "pseudonym.tags=PII,pseudonym.secret=customers-1",
        "two pseudonyms and the key": "pseudonym.key.tag=PII",
    }.items():
        source.tool(f"configs --alter --topic people --add-config {settings}")
        show(f"{what}, µs of the broker's CPU", [masking_cost(source) for _ in range(ROUNDS)])
    apply(here, {"topics": {f"topic-{at}": {"config": {"retention.ms": 10**9 + at}} for at in range(TOPICS)}})
    (file := stage.directory / "exported.yaml").write_text(here.tool("export"))
    began = time.monotonic()
    print(here.tool(f"plan {file}").strip(), f"{TOPICS} topics took {time.monotonic() - began:.1f} s.")


if __name__ == "__main__":
    perform(drill)
