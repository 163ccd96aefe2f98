"""The calm period: all faults have ended, the chores are done, the writers pause, and everything is judged."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from drills.life.checks import console, copies, nodes, protection, records, status
from drills.life.patience import Patience, patiently
from drills.life.watchers import await_writes
from drills.life.world import World

Checks = dict[str, Callable[[], object]]


def run_all(world: World, checks: Checks) -> None:
    """Runs checks side by side, except those that have failed before."""

    def run(name: str) -> None:
        world.failed_checks.add(name)
        with world.journal.judging():
            checks[name]()
            world.failed_checks.discard(name)

    with ThreadPoolExecutor(4, thread_name_prefix="check") as threads:
        list(threads.map(run, [name for name in checks if name not in world.failed_checks]))


def finish_chores(world: World) -> None:
    for matter in list(world.desk.chores):
        with world.journal.judging():
            world.desk.finish(matter)


def judge(world: World, with_backup: bool = True) -> None:
    """Enters the findings into the journal. Raises one after which the life cannot go on."""
    world.journal.write("calm", "begins")
    world.clients.check_running()
    nodes.check_running(world)
    finish_chores(world)
    world.main.insist("rebalance", "--wait", "--throttle", "1GB")
    patiently(world.main.view.check_whole)
    await_writes(world, world.plan.topics, Patience.calm(), "in a calm period", lambda _: False)

    with world.clients.paused(*world.plan.topics):
        checks: Checks = {"backup": partial(copies.check_backup, world)} if with_backup else {}
        for topic in world.plan.topics:
            records.close_deletions(world, topic)
            for check in [*records.CHECKS, *copies.CHECKS, *protection.CHECKS, *console.CHECKS]:
                checks[f"{check.__name__} {topic.name}"] = partial(check, world, topic)
        for name, fact in world.desk.facts.items():
            checks[name] = partial(patiently, partial(fact.judge, name), Patience.brief())
        checks["replicas"] = partial(records.check_replicas, world)
        run_all(world, checks)

    status.remove_expected_asides(world)
    # The product's verdict comes last, and must agree with the ledger's.
    for site in (world.main, world.standby):
        status.check_well(world, site)
    nodes.check_running(world)
    nodes.check_resources(world)
