"""What the administrator does. Each act is a piece of ordinary work, and none knows what a capture makes of it."""

from drills.administrator.acts import columns, data, harmless, keys, partitions, publications, roles, servers, tables
from drills.administrator.acts.scene import ACTS

__all__ = ["ACTS", "columns", "data", "harmless", "keys", "partitions", "publications", "roles", "servers", "tables"]
