"""Runs the drills that the arguments name, or all long ones. `--check` before them only checks the names."""

import sys
import tempfile
import traceback
from pathlib import Path

from kube_drills import certificates, disruptions, membership, recovery, revisions
from kube_drills.drill import Drill
from kube_drills.strimzi import takeover
from rig import state

LONG = {
    "upgrades": disruptions.upgrades,
    "volumes": membership.volumes,
    **dict.fromkeys(("sequence-1", "sequence-2", "sequence-3"), revisions.sequence),
    "mistakes": revisions.mistakes,
    "released": revisions.released,
    "recovery": recovery.combined,
    "recovery-split": recovery.split,
    "strimzi": takeover.combined,
    "strimzi-split": takeover.split,
    "scaling": membership.scaling,
    "certificate": certificates.certificate,
    "machines": disruptions.machines,
}
DRILLS = {"short": membership.short} | LONG


def run_drill(name: str) -> list[str]:
    """Returns the steps that have failed."""
    with tempfile.TemporaryDirectory(dir=state()) as folder:
        drill = Drill(name, Path(folder))
        try:
            DRILLS[name](drill)
        except Exception:
            drill.fail("it could not go on", traceback.format_exc() + drill.describe())
        finally:
            drill.end()
    return drill.failures


def main() -> None:
    names = [word for word in sys.argv[1:] if word != "--check"] or list(LONG)
    if not set(names) <= set(DRILLS):
        lines = [f"  {name:14} {drill.__doc__}" for name, drill in DRILLS.items()]
        sys.exit("\n".join(["usage: scripts/test-kubernetes [DRILL...]", *lines]))
    if "--check" not in sys.argv and (failures := [failure for name in names for failure in run_drill(name)]):
        sys.exit("\n  ".join(["These steps have failed:", *failures]))


main()
