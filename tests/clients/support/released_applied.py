"""A cluster to which two owners have applied their files, with the notes about that in `_vltava_applied`.

Only these notes tell what `apply --prune` may remove. The files are in the archive too.
"""

import os
from pathlib import Path
from typing import Any
from unittest.mock import patch

import yaml

from support.node import until
from support.released_data import PASSWORD
from support.released_site import DATA, Site, running, unpack
from support.web import tool

ARCHIVE = "applied.tar.xz"
PARTS = [DATA, "platform.yaml", "shop.yaml"]
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
# Both owners declare this ACL, so it stays until both have given it up.
AUDITORS = {"User:auditor": {"acls": [{"resource": "cluster", "operations": ["Describe"]}]}}
PLATFORM = {
    "owner": "platform",
    "topics": {"orders": {"partitions": 2, "config": {"max.message.bytes": 100_000}}},
    "users": {
        "billing": {
            "password": "${env:BILLING_PASSWORD}",
            "mechanisms": ["SCRAM-SHA-256"],
            "quotas": {"producer_byte_rate": 1_000_000},
            "acls": [{"resource": "group", "name": "billing.", "pattern": "prefixed", "operations": ["Read"]}],
        }
    },
    "principals": AUDITORS,
    "quotas": [{"user": "<default>", "client-id": "batch", "consumer_byte_rate": 1_000_000}],
    "rules": {"small": "partitions <= 100"},
    "tenants": {"billing.": {"partitions": 500}},
    # Nothing can listen on port 0.
    "links": {"east": {"config": {"bootstrap.servers": "127.0.0.1:0"}}},
}
SHOP = {"owner": "shop", "principals": AUDITORS, "quotas": [{"client-id": "shop", "consumer_byte_rate": 2_000_000}]}


def run(site: Site, command: str, file: str, code: int = 0) -> str:
    with patch.dict(os.environ, BILLING_PASSWORD=PASSWORD):
        done = tool(*command.split(), "-b", site.address, site.directory / file)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def declare(site: Site, declaration: dict[str, Any]) -> str:
    """Writes an owner's file, and returns its name."""
    file = site.directory / f"{declaration['owner']}.yaml"
    file.write_text(yaml.safe_dump(declaration))
    return file.name


def exported(site: Site) -> Any:
    return yaml.safe_load(site.operator.run("export"))


def write(folder: Path) -> None:
    with running(folder, SETTINGS) as site:
        for declaration in PLATFORM, SHOP:
            run(site, "apply", declare(site, declaration))
        # Nobody owns this quota.
        site.operator.run("configs --alter --client manual --add-config consumer_byte_rate=3000000")
        until("the quota is shown", lambda: "manual" in site.operator.run("export"))


def check(release: Path, folder: Path) -> None:
    def clients_with_quotas(cluster: Any) -> set[str]:
        return {quota["client-id"] for quota in cluster["quotas"]}

    unpack(release / ARCHIVE, folder)
    with running(folder, SETTINGS) as site:
        site.topic("_vltava_applied")
        for file in "platform.yaml", "shop.yaml":
            run(site, "plan", file)
        before = exported(site)
        assert set(before) == {"topics", "users", "quotas", "rules", "tenants", "links"}, before
        assert clients_with_quotas(before) == {"batch", "shop", "manual"}, before

        # The first owner gives up all that the release has applied for it, but for the topic, and adds a quota.
        added = [{"client-id": "added", "consumer_byte_rate": 4_000_000}]
        file = declare(site, {"owner": "platform", "topics": {"orders": {"partitions": 2}}, "quotas": added})
        assert "need --prune" in run(site, "apply", file, code=1)
        assert "until it has also left those of the owner shop" in run(site, "apply --prune", file, code=4)
        left = exported(site)
        assert set(left) == {"topics", "users", "quotas"} and list(left["users"]) == ["auditor"], left
        assert clients_with_quotas(left) == {"shop", "manual", "added"}
        assert left["topics"] == {"orders": {"partitions": 2, "replicas": 1}}

        for owner in "shop", "platform":
            run(site, "apply --prune", declare(site, {"owner": owner}))
        left = exported(site)
        assert set(left) == {"topics", "quotas"} and clients_with_quotas(left) == {"manual"}, left
