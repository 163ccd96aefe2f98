"""Acts on Iceberg tables."""

from functools import partial

from drills.life.desk import NotNow
from drills.life.operators import Operator, act


@act("tables", "configs")
def rebuild_table(operator: Operator) -> None:
    """Turns a table off, perhaps drops it, and turns it on again later."""
    world, topic = operator.world, operator.topic(lambda it: bool(it.table))
    set_mode = ["configs", "--alter", "--topic", topic.name, "--add-config"]
    with world.desk.claim(matter := f"the table of {topic.name}"):
        world.desk.chores[matter] = partial(world.main.insist, *set_mode, f"iceberg.mode={topic.table}")
        world.main.insist(*set_mode, "iceberg.mode=off")
        if operator.dice.random() < 0.7:
            operator.give("tables", "--drop", f"kafka.{topic.name}", "--execute")
            operator.remember(topic, "rebuilt")


@act("tables", is_ordinary=True)
def erase_row(operator: Operator) -> None:
    world, topic = operator.world, operator.topic(lambda it: it.table == "schema")
    with world.clients.ledger(topic) as ledger:
        if not (promised := ledger.promised()):
            raise NotNow
    number = operator.dice.choice(promised).number
    words = ["--column", "number", "--values", world.write_file("values", f"{number}\n"), "--execute"]
    with world.desk.claim(f"the table of {topic.name}"):
        world.erased[topic.name].setdefault(number, False)
        if operator.give("tables", "--erase", f"kafka.{topic.name}", *words).is_done:
            world.erased[topic.name][number] = True
