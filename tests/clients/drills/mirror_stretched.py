"""One cluster over two sites loses a site. See scripts/drill mirror."""

import re
import time

from drills.mirror_cluster import Region, Stage, output_of
from drills.takeover_load import GroupMember, Writer
from support.node import binary
from support.nodes import BOTH

TOPIC, PARTITIONS = "numbers", 4
SITES = {"east": (1, 2), "west": (3, 4)}
# Each site has one voter. The third is elsewhere, and has no records.
ROLES = {1: BOTH, 2: "broker", 3: BOTH, 4: "broker", 5: "controller"}


def active_controller(cluster: Region) -> int:
    status = output_of(binary(), "metadata-quorum", "--bootstrap-server", cluster.address, "describe", "--status")
    found = re.search(r"LeaderId:\s*(\d+)", status)
    assert found, f"expected the quorum's leader in: {status}"
    return int(found[1])


def stretched(stage: Stage) -> None:
    """Four replicas, two at each site, and the default timeouts. Nothing that was acknowledged is lost."""
    racks = {id_: {"broker.rack": site} for site, ids in SITES.items() for id_ in ids}
    cluster = Region(stage, "stretched", ROLES).format(more=racks).start()
    cluster.create(TOPIC, PARTITIONS)
    writer = Writer(cluster.address, TOPIC, PARTITIONS, 0.01)
    members = [GroupMember(writer, protocol) for protocol in ("classic", "consumer")]
    stage.start(writer, *members)
    stage.until("the groups read", lambda: all(member.progress() >= 500 for member in members))

    # The site of the active controller is the greater loss.
    controller = active_controller(cluster)
    site = next((name for name, ids in SITES.items() if controller in ids), "east")
    for id_ in SITES[site]:
        cluster.servers[id_].process.kill()
    for id_ in SITES[site]:
        cluster.servers[id_].kill()
    killed, sent = time.monotonic(), writer.sent
    stage.until("the groups read later records", lambda: all(member.progress() > sent + 1 for member in members), 120)
    read_seconds = time.monotonic() - killed
    sent = writer.sent
    stage.until("the writer goes on", lambda: writer.progress() > sent + 300)
    stage.finish(writer)
    stage.until("the groups have read all", lambda: all(member.progress() == writer.sent for member in members))
    stage.finish(*members)
    writer.check()

    first = min(at + wait for at, wait in writer.waits if at > killed) - killed
    longest = max(wait for at, wait in writer.waits if at + wait > killed)
    with_controller = "with" if controller in SITES[site] else "without"
    print(f"stretched cluster, kill -9 of one site {with_controller} the active controller:")
    print(f"  next acknowledged write: after {first:.2f} s; the longest wait of a record: {longest:.2f} s")
    print(f"  both groups read new records of all partitions after {read_seconds:.2f} s")
    print(f"  records lost: 0 of {writer.acknowledged}")
    for member in members:
        print(f"  group {member.protocol}: {member.repeated} records read twice, none skipped")
