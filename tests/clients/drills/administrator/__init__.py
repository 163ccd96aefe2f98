"""The random administrator of a captured database, which `scripts/life --database` runs."""
