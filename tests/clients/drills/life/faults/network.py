"""Links that drop packets, and an object store that fails."""

import subprocess
from random import Random

from drills.life.faults.common import a_while, endure, fault
from drills.life.site import FIRST_GROUP
from drills.life.world import World


@fault
def cut_link(world: World, dice: Random) -> None:
    """Drops what a node sends to some others, or all that it sends."""
    node, *others = dice.sample(list(world.main.servers.values()), dice.randint(1, 4))
    ports = ", ".join(f"{other.port}, {other.controller_port}" for other in others)
    rule = f"meta skgid {FIRST_GROUP + node.id} {f'tcp dport {{ {ports} }}' if others else ''} drop"
    world.journal.write("cuts", f"{node.id} from {[other.id for other in others] or 'all'}")
    chain = f"chain out {{ type filter hook output priority 0; {rule}; }}"
    subprocess.run(["nft", f"table inet life {{ {chain}; }}"], check=True)
    if others:
        a_while(world, dice)
    else:
        endure(world, dice, node, "is cut off")
    subprocess.run(["nft", "delete table inet life"], check=True)


@fault
def fail_store(world: World, dice: Random) -> None:
    store = world.main.store
    if dice.random() < 0.5:
        store.faults(away=True)
    else:
        store.faults(delay=0.1, busy=0.2, lost=0.2)
    a_while(world, dice)
    store.faults()
