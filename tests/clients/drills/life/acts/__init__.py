"""What operators do, as the manual describes it. A command may fail while the cluster has faults.

Importing this package fills `operators.ACTS`.
"""

from drills.life.acts import access, console, groups, mirrors, nodes, replicas, services, tables, topics, undo

__all__ = ["access", "console", "groups", "mirrors", "nodes", "replicas", "services", "tables", "topics", "undo"]
