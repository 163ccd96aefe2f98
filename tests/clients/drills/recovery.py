"""Takes a cluster's quorum away under load, and brings it back by docs/recovery.md.

The clients log in, need their ACLs, and use transactions and groups. All must go on within a minute of the first
command, nothing that was acknowledged may be lost or doubled, and no producer id or epoch may come twice.
"""

import argparse
import re
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from drills import takeover_load as load
from support import crash_txn
from support.messages import Connection
from support.node import free_ports, until
from support.recipes import Site, recipes

PLAIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="secret"'
SETTINGS = {
    "listener.security.protocol.map": "CLIENTS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "sasl.mechanism.controller.protocol": "PLAIN",
    "listener.name.controller.plain.sasl.jaas.config": f'{PLAIN} user_node="secret";',
    "listener.name.clients.plain.sasl.jaas.config": f'{PLAIN} user_node="secret";',
    "listener.name.clients.sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
    "listener.name.clients.scram-sha-256.sasl.jaas.config": (
        "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    ),
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:node",
    "broker.heartbeat.interval.ms": 2000,
    "transaction.state.log.num.partitions": 2,
}
IN_PODS = "Most volumes are lost, or all are in another namespace"


def lose_controllers(site: Site) -> Callable[[], None]:
    site.erase(*site.controllers)
    return partial(site.recover_controllers, *site.brokers)


def leave_one(site: Site) -> Callable[[], None]:
    site.erase(0, 1)
    site.says("no active controller", 2)
    if not site.dynamic:
        return partial(site.recover_controllers, 2)
    return partial(site.start(0, 1).recover_pod, IN_PODS, 2)


def move(site: Site) -> Callable[[], None]:
    """The controllers get other addresses. The brokers keep theirs, so that the clients find them."""
    site.kill(*site.nodes)
    for ports in site.ports:
        ports[1] = free_ports(1)[0]
    site.start().says("has its voters at", *site.nodes)
    return partial(site.recover_pod, IN_PODS, *site.controllers)


# The roles of the nodes, whether the quorum is dynamic, and the disaster, which returns its remedy.
DRILLS = {
    "controllers": ("cccbbb", False, lose_controllers),
    "survivor": ("nnn", False, leave_one),
    "surviving-pod": ("nnn", True, leave_one),
    "namespace": ("cccbbb", True, move),
}


def prepare(site: Site) -> list[load.Part]:
    admin = site.home / "admin.properties"
    admin.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN};\n")
    site.login = ["--command-config", str(admin)]
    site.start().ready()
    site.tool("configs --alter --entity-type users --entity-name app --add-config 'SCRAM-SHA-256=[password=word]'")
    site.tool("acls --add --allow-principal User:app --operation All --topic '*' --group '*' --transactional-id '*'")
    for topic, partitions in ("numbers", load.PARTITIONS), ("in", crash_txn.PARTITIONS), ("out", crash_txn.PARTITIONS):
        site.tool(f"topics --create --topic {topic} --partitions {partitions}")
    crash_txn.LOGIN.update({"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256"})
    crash_txn.LOGIN.update({"sasl.username": "app", "sasl.password": "word"})
    writer = load.Writer(site.address, "numbers", load.PARTITIONS, 0.05)
    members = [load.GroupMember(writer, protocol) for protocol in ("classic", "consumer")]
    return [writer, load.Transactions(site.address), *members]


def await_progress(parts: list[load.Part]) -> None:
    def has_passed(part: load.Part, goal: int) -> bool:
        return part.failure is not None or part.progress() > goal

    for part, goal in [(part, part.progress() + 10) for part in parts]:
        until(f"{type(part).__name__} goes on", partial(has_passed, part, goal))
    assert not any(part.failure for part in parts)


def producer_ids(site: Site) -> list[int]:
    """New ids from each broker, more than one block of them."""
    found: list[int] = []
    for node in site.brokers:
        connection, wanted = Connection(site.ports[node][0]), len(found) + 1100
        connection.login("node", "secret")
        deadline = time.monotonic() + 60
        while len(found) < wanted:
            answer = connection.ask("InitProducerId", 1, {"transactional_id": None})
            assert time.monotonic() < deadline, answer
            found += [answer["producer_id"]] * (answer["error_code"] == 0)
        connection.close()
    return found


def epochs(site: Site) -> dict[str, list[int]]:
    """The epochs of the quorum, and of the leaders of all partitions."""
    connection = Connection(site.ports[site.brokers[0]][0])
    connection.login("node", "secret")
    topics = connection.ask("Metadata", 9, {"topics": None})["topics"]
    connection.close()
    shown = site.shell(site.brokers[0], "vltava storage recover -c server.properties --inspect")
    found = {name: [int(number)] for name, number in re.findall(r"(epoch|offset) (\d+)", shown)}
    return found | {topic["name"]: [one["leader_epoch"] for one in topic["partitions"]] for topic in topics}


def drill(site: Site, disaster: Callable[[Site], Callable[[], None]]) -> None:
    parts = prepare(site)
    for part in parts:
        part.start()
    await_progress(parts)
    ids, before, acls = producer_ids(site), epochs(site), sorted(site.tool("acls --list").splitlines())
    remedy, began = disaster(site), time.monotonic()
    remedy()
    site.recovered()
    ready = time.monotonic() - began
    # The first progress may be records from before the disaster.
    await_progress(parts)
    await_progress(parts)
    seconds = time.monotonic() - began
    print(f"  all nodes are ready {ready:.1f} s after the first command, and all clients go on after {seconds:.1f} s")
    assert seconds < 60
    ids, after = ids + producer_ids(site), epochs(site)
    assert len(set(ids)) == len(ids), "a producer id was handed out twice"
    assert all(min(after[name]) > max(numbers) for name, numbers in before.items()), (before, after)
    assert sorted(site.tool("acls --list").splitlines()) == acls
    print(f"  {len(ids)} producer ids differ, all epochs have risen, and the user and the ACLs are there")
    site.follow(recipes()["After a recovery"][0])
    parts[0].stop()
    parts[0].join()
    for part in parts:
        print(f"  {part.check()}")
        part.stop()
        part.join()
        assert part.failure is None
    site.tool("cluster status")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=DRILLS, action="append", help="the drill to run; by default all")
    for name in parser.parse_args().only or DRILLS:
        roles, dynamic, disaster = DRILLS[name]
        print(name)
        with tempfile.TemporaryDirectory() as home, Site(Path(home), roles, dynamic, SETTINGS) as site:
            drill(site, disaster)


if __name__ == "__main__":
    main()
