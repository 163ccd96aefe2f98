"""A random administrator works on a captured database. Exits with 1 if any seed breaks a rule."""

import argparse
import functools
import multiprocessing
import signal
import sys
from random import Random

from drills.administrator import plan, seed
from drills.administrator.acts import ACTS
from drills.administrator.programs import VERSIONS, programs_of


def seeds(text: str) -> range:
    first, _, last = text.partition("-")
    if not (found := range(int(first), int(last or first) + 1)):
        raise ValueError
    return found


def parse() -> argparse.Namespace:
    names = sorted(ACTS)
    epilog = f"Acts: {', '.join(names)}."
    parser = argparse.ArgumentParser(prog="scripts/life --database", description=__doc__, epilog=epilog)
    any_seed = str(Random().randrange(1 << 20))
    parser.add_argument("--seed", type=seeds, default=any_seed, metavar="N[-M]", help="a seed, or a range of them")
    parser.add_argument("--postgres", type=int, choices=VERSIONS, help="the version (default: the seed chooses)")
    parser.add_argument("--only", nargs="+", default=names, choices=names, metavar="ACT", help="use only these acts")
    parser.add_argument("--without", nargs="+", default=[], choices=names, metavar="ACT", help="leave these acts out")
    parser.add_argument("--brokers", type=int, choices=(1, 3), default=3, help="one needs much less CPU (3)")
    parser.add_argument("--jobs", type=int, default=1, metavar="N", help="run so many seeds at once (1)")
    parser.add_argument("--patience", type=float, default=60, metavar="SECONDS", help="the wait for each rule (60)")
    return parser.parse_args()


def prepare_worker() -> None:
    """Only the main process ends a worker, which then has the time to end its servers."""
    signal.signal(signal.SIGINT, lambda *_: None)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))


def main() -> int:
    options = parse()
    # An upgrade needs the later versions too.
    for version in VERSIONS:
        programs_of(version)
    acts = [name for name in options.only if name not in options.without]
    plans = [plan.choose(number, options.postgres, options.brokers, acts) for number in options.seed]

    passed = 0
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with multiprocessing.Pool(options.jobs, prepare_worker) as workers:
        for outcome in workers.imap_unordered(functools.partial(seed.run, patience=options.patience), plans):
            print(outcome.text)
            passed += outcome.has_passed
    print(f"{passed} of {len(plans)} seeds have found nothing.")
    return 0 if passed == len(plans) else 1


if __name__ == "__main__":
    sys.exit(main())
