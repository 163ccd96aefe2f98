"""How the world misbehaves, within what Vltava promises to survive. Each fault ends before its function returns.

Importing this package fills `common.FAULTS`.
"""

from drills.life.faults import disks, network, processes

__all__ = ["disks", "network", "processes"]
