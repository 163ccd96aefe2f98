"""The product's own verdict, once the ledger has found that all works."""

import json
import shutil
from typing import Any

from drills.life.patience import patiently
from drills.life.rules import Finding, Rule
from drills.life.site import Site
from drills.life.world import World


def has_cause(world: World, trouble: dict[str, Any]) -> bool:
    """`Allowed.TABLE_MISSES`"""
    shortened = [topic.name for topic in world.plan.topics if "shortened" in world.past[topic.name]]
    return trouble["code"] == "table-differs" and any(name in trouble["why"] for name in shortened)


def remove_expected_asides(world: World) -> None:
    """Without a survivor, no replica can tell that the others have lost nothing (`Allowed.SET_ASIDE`)."""
    log_dirs = [folder for node in world.main.brokers for folder in world.main.log_dirs(node)]
    for name in world.without_survivor:
        for aside in [it for folder in log_dirs for it in folder.glob(f"{name}/aside.*")]:
            world.journal.write("removes", str(aside))
            shutil.rmtree(aside, ignore_errors=True)
    world.without_survivor.clear()


def check_well(world: World, site: Site) -> None:
    """Enters a finding for each kind of alarm that lasts."""

    def check() -> None:
        said = site.tool("cluster", "status", "--json")
        if not said.text.startswith("{"):
            raise Finding(Rule.FALSE_ALARM, site.name, said.text)
        report = json.JSONDecoder().raw_decode(said.text)[0]
        alarms = [it for it in report["troubles"] if it["severity"] != "notice"]
        for trouble in alarms:
            subject = f"{site.name} {trouble['code']} {trouble['severity']}"
            if not has_cause(world, trouble) and (Rule.FALSE_ALARM, subject) not in world.journal.findings:
                raise Finding(Rule.FALSE_ALARM, subject, f"node {trouble['node']}: {trouble['why']}")
        if not alarms and not said.is_done and (Rule.FALSE_ALARM, site.name) not in world.journal.findings:
            raise Finding(Rule.FALSE_ALARM, site.name, said.text)

    with world.journal.judging():
        patiently(check)
