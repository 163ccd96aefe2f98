"""Drills for two regions, under load. Each checks what the clients have seen, and prints its figures."""

import argparse
import shutil
import tempfile
from pathlib import Path

from drills.mirror_cluster import stage_in
from drills.mirror_cost import cost
from drills.mirror_everything import switch_everything
from drills.mirror_moves import failover, switch
from drills.mirror_scale import scale
from drills.mirror_stretched import stretched
from drills.mirror_switch import move_clients
from support import apache_kafka
from support.node import KAFKA, VLTAVA

MODES = {
    "switch": "a planned switch of producers and consumers to the destination of a mirror",
    "clients": "switches under running clients of three libraries, with TLS, SCRAM and ACLs; needs Java and Go",
    "everything": "switches a cluster that uses all features there and back, and compares all it stores; needs Java",
    "failover": "kill -9 of the source, a stop at once, and the way back",
    "cost": "the CPU and the lag of a mirror and of MirrorMaker 2; VLTAVA should be an optimised build",
    "scale": "the time of start, switch, stop and failover for many topics; VLTAVA should be an optimised build",
    "stretched": "kill -9 of one of the two sites of a cluster",
}


def options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("scripts/drill mirror", description=__doc__)
    modes = parser.add_subparsers(dest="mode", required=True)
    for name, text in MODES.items():
        mode = modes.add_parser(name, help=text, description=text)
        mode.add_argument("--keep", type=Path, metavar="DIR", help="an empty directory for the nodes, which stays")
        if name in ("switch", "failover"):
            mode.add_argument("--source", choices=(KAFKA, VLTAVA), default=VLTAVA, help="the program of the source")
        if name == "clients":
            mode.add_argument("--switches", type=int, default=10, help="the number of switches (10)")
            mode.add_argument(
                "--failover", action="store_true", help="one switch, and a failover in the other direction"
            )
        if name == "cost":
            mode.add_argument("--megabytes-per-second", type=float, default=20, help="the steady rate (20)")
        if name == "scale":
            mode.add_argument("--topics", type=int, default=1000, help="the number of topics (1000)")
            mode.add_argument("--nodes", type=int, default=1, help="the nodes of each cluster, and the replicas (1)")
    given = parser.parse_args()
    if (given.mode in ("cost", "everything") or getattr(given, "source", VLTAVA) == KAFKA) and apache_kafka.missing():
        parser.error(apache_kafka.missing())
    if given.keep and given.keep.exists() and any(given.keep.iterdir()):
        parser.error(f"{given.keep} is not empty")
    return given


def main() -> None:
    given = options()
    # The directory stays if the drill fails: it has the nodes' logs.
    directory = given.keep.resolve() if given.keep else Path(tempfile.mkdtemp(prefix="mirror-"))
    print(f"the nodes are in {directory}")
    with stage_in(directory) as stage:
        if given.mode == "switch":
            switch(stage, given.source)
        elif given.mode == "failover":
            failover(stage, given.source)
        elif given.mode == "clients":
            move_clients(stage, 1 if given.failover else given.switches, 3, given.failover)
        elif given.mode == "everything":
            switch_everything(stage)
        elif given.mode == "cost":
            cost(stage, given.megabytes_per_second)
        elif given.mode == "scale":
            scale(stage, given.topics, given.nodes)
        else:
            stretched(stage)
    if not given.keep:
        shutil.rmtree(directory)


if __name__ == "__main__":
    main()
