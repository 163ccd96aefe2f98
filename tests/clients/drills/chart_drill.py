"""Random sequences of upgrades, rollbacks and interrupted Jobs must end as a fresh installation of their last values.

Kubernetes and Helm are stand-ins here. The arguments are seeds (default: 1 to 20). Needs root and Helm.
"""

import random
import shutil
import sys
import tempfile
import time
import traceback
from pathlib import Path

from support.chart_release import Release
from support.chart_sequences import CHOICES, USERS, assert_same, fill, first_values, state, wander

EXTERNAL = {"external": [None, {"enabled": True, "allowAnonymous": True, "host": "{pod}.ns.svc"}]}


def sequence(seed: int, home: Path) -> None:
    dice, has_logins = random.Random(seed), seed % 3 == 0
    logins = {"auth": {"enabled": True, "plaintextPasswords": True}} if has_logins else {}
    first = first_values(dice.choice([1, 2, 3, 4])) | logins
    with Release(home / "changed") as release:
        release.reach(first)
        fill(release)
        choices = CHOICES | EXTERNAL | (USERS if has_logins else {})
        last = wander(release, dice, first, choices, lambda text: print(f"  {text}", flush=True))
        reached = state(release, last)
    with Release(home / "fresh") as release:
        release.reach(last)
        fill(release)
        assert_same(reached, state(release, last))


def passes(seed: int) -> bool:
    home, began = Path(tempfile.mkdtemp(prefix=f"chart-{seed}-")), time.monotonic()
    try:
        sequence(seed, home)
    except Exception:
        print(f"{traceback.format_exc()}seed {seed} has FAILED; the logs are in {home}", flush=True)
        return False
    print(f"seed {seed} ends as a fresh installation, after {time.monotonic() - began:.0f} s", flush=True)
    shutil.rmtree(home)
    return True


if __name__ == "__main__":
    outcomes = [passes(seed) for seed in list(map(int, sys.argv[1:])) or range(1, 21)]
    sys.exit(not all(outcomes))
