"""Two clusters after a finished switch from the east to the west.

The west takes the writes to `orders`. The east mirrors that topic, and sends its clients on. The fence of a switch ends
when the mirror is reversed, so a second topic has failed over from the west to the east: the west stores its fence.
"""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from drills.mirror_cluster import CLUSTER_IDS
from drills.undo_drill import commit, committed
from support.messages import Connection
from support.node import until, write_properties
from support.released_site import DATA, Site, running, unpack
from support.tiered_cluster import LATEST, Topic, values
from support.web import tool

ARCHIVE = "switch.tar.xz"
PARTS = [f"east/{DATA}", f"west/{DATA}"]
# A later node must not find another program at the other cluster's old port. Nothing can listen on port 0.
NOWHERE = "127.0.0.1:0"


@contextmanager
def both_running(folder: Path) -> Iterator[tuple[Site, Site]]:
    with (
        running(folder / "east", {}, CLUSTER_IDS["source"]) as east,
        running(folder / "west", {}, CLUSTER_IDS["destination"]) as west,
    ):
        yield east, west


def set_link(site: Site, verb: str, name: str, address: str) -> None:
    """Creates or alters a link. Each has the name of the cluster that it leads to."""
    file = site.directory / "link.properties"
    write_properties(file, {"bootstrap.servers": address})
    site.operator.run(f"cluster-mirrors {verb} --mirror {name} --mirror-config {file}")


def switch(site: Site, link: str, options: str = "") -> str:
    """The state in which the command for a switch to `site` ends."""
    return str(json.loads(site.operator.run(f"cluster-mirrors --switch --mirror {link} --json {options}"))["state"])


def link_report(site: Site) -> Any:
    return json.loads(site.operator.run("cluster-mirrors --describe --json"))


def handovers(site: Site) -> dict[str, str | None]:
    """For each topic of a cluster's link, the way in which it has taken over the writes."""
    [link] = link_report(site)["mirrors"]
    return {topic["topic"]: topic["handover"] for topic in link["topics"]}


def ports_for_clients(site: Site) -> list[int]:
    """The ports of the brokers to which a cluster sends an application."""
    with closing(Connection(site.node.port)) as connection:
        connection.ask("ApiVersions", 3, {"client_software_name": "tests", "client_software_version": "1"})
        return [broker["port"] for broker in connection.ask("Metadata", 12, {"topics": []})["brokers"]]


def stored(site: Site, topic: str) -> list[bytes]:
    """The values in a cluster's own log. Our tools stay with the cluster that they name."""
    lines = site.operator.run(f"console-consumer --topic {topic} --partition 0 --offset earliest --exit-at-end")
    return lines.encode().splitlines()


def refusal(site: Site, topic: str) -> str:
    """The error with which a cluster itself refuses a record."""
    options = ["--topic", topic, "--command-property", "retries=0"]
    done = tool("console-producer", "-b", site.address, *options, given="refused\n")
    assert done.returncode == 1, done
    return done.stderr


def await_copy(site: Site, topic: str, count: int) -> None:
    until(f"the mirror of {topic} has {count} records", lambda: stored(site, topic) == values(0, count))


def write(folder: Path) -> None:
    with both_running(folder) as (east, west):
        commit(east.create_topic("orders", {}).produce(0, 3), "billing", 2)
        set_link(west, "--create", "east", east.address)
        set_link(east, "--create", "west", west.address)
        west.operator.run("cluster-mirrors --start --mirror east --topics orders")
        west.topic("orders").until_offset(LATEST, 3)
        assert switch(west, "east", "--execute") == "switched"
        west.topic("orders").produce(3, 5)
        await_copy(east, "orders", 5)

        west.create_topic("failed-over", {}).produce(0, 2)
        east.operator.run("cluster-mirrors --start --mirror west --topics failed-over")
        await_copy(east, "failed-over", 2)
        east.operator.run("cluster-mirrors --stop --now --fence --mirror west --topics failed-over")
        until("the west is fenced", lambda: handovers(east)["failed-over"] == "fenced")
        set_link(east, "--alter", "west", NOWHERE)
        set_link(west, "--alter", "east", NOWHERE)


def check(release: Path, folder: Path) -> None:
    unpack(release / ARCHIVE, folder)
    with both_running(folder) as (east, west):
        assert [link_report(site).get("clients_sent_to") for site in (east, west)] == ["west", None]
        assert handovers(west) == {"orders": "switched"}
        assert handovers(east) == {"orders": None, "failed-over": "fenced"}
        assert committed(west.topic("orders"), "billing") == [2]
        assert stored(east, "orders") == stored(west, "orders") == values(0, 5)
        assert stored(east, "failed-over") == stored(west, "failed-over") == values(0, 2)
        # Each cluster knows by itself which writes it must refuse: it cannot reach the other one yet.
        assert "PolicyViolationException" in refusal(east, "orders")
        assert "NotLeaderOrFollowerException" in refusal(west, "failed-over")

        set_link(east, "--alter", "west", west.address)
        set_link(west, "--alter", "east", east.address)
        # If either cluster had forgotten its stage, the command would plan a switch or offer to finish one.
        assert switch(west, "east") == "switched"

        until("the east sends its clients on", lambda: ports_for_clients(east) == [west.node.port])
        Topic(east, "orders").produce(5, 7)
        assert stored(west, "orders") == values(0, 7)
        await_copy(east, "orders", 7)

        assert switch(east, "west", "--execute") == "switched"
        until("the west sends its clients on", lambda: ports_for_clients(west) == [east.node.port])
        assert ports_for_clients(east) == [east.node.port]
        Topic(west, "orders").produce(7, 9)
        assert stored(east, "orders") == values(0, 9)
        await_copy(west, "orders", 9)
        assert committed(east.topic("orders"), "billing") == [2]
