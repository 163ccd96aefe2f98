"""Shows that Apache Kafka and Vltava share tiered storage: the copies, their metadata, and the log directory.

1. Kafka writes records and transactions, and copies them with its plug-in LocalTieredStorage.
2. Vltava takes the node's place with the same server.properties, serves everything, and copies more.
3. Kafka takes its place back, and serves everything.
4. A second node of Vltava becomes a replica behind Kafka's copies, and then Kafka behind Vltava's.
"""

import sys
import tempfile
from pathlib import Path

from support import apache_kafka
from support.node import KAFKA, VLTAVA, until
from support.nodes import Member, Nodes, one_controller
from support.tiered_cluster import (
    BEGIN,
    EAGER,
    EARLIEST,
    EARLIEST_LOCAL,
    LATEST,
    TIERED,
    Brokers,
    replicated,
    value,
    values,
)

REQUEST_TIMED_OUT = 7
PLUG_IN = (f"org.apache.kafka:kafka-storage:{apache_kafka.RELEASE}:test-fixtures",)
CLASS = "org.apache.kafka.server.log.remote.storage.LocalTieredStorage"


class Records:
    """A topic of plain records and one of transactions, and everything that was written to them."""

    def __init__(self, brokers: Brokers) -> None:
        self.brokers, self.count = brokers, 0
        self.plain = brokers.create([1])
        self.transactions = brokers.create([1], settings=TIERED | {"segment.ms": 1})
        self.committed: list[bytes] = []

    def grow(self, aborts: bool = True) -> None:
        """Writes more, and waits until the leader has nearly all of it in copies alone."""
        first, self.count = self.count, self.count + 10
        self.plain.produce(first, self.count)
        producer = self.brokers.producer(transactional_id="takeover")
        producer.init_transactions(120)
        for number in range(first, self.count, 2):
            producer.begin_transaction()
            self.transactions.send(producer, [number, number + 1], has_times=False)
            if aborts and number % 4:
                producer.abort_transaction(60)
            else:
                producer.commit_transaction(60)
                self.committed += [value(number), value(number + 1)]
        self.plain.until_offset(EARLIEST_LOCAL, self.count - 2)
        until("transactions are copied", lambda: self.transactions.offset(EARLIEST_LOCAL) >= self.count * 3 // 2 - 4)

    def check(self, leader: int, who: str) -> None:
        for topic in (self.plain, self.transactions):
            topic.until_led_by(leader)
            assert topic.offset(EARLIEST) == 0 and topic.offset(EARLIEST_LOCAL) > 0
        assert self.plain.read() == values(0, self.count)
        assert self.transactions.read(isolation_level="read_committed") == self.committed
        assert self.transactions.read(isolation_level="read_uncommitted") == values(0, self.count)
        for at in range(self.count):
            # Now and then, Kafka's search in copies answers with a timeout at once. Vltava gets no second try.
            for _ in range(5 if who.startswith("Kafka") else 1):
                found = self.plain.find(BEGIN + 1000 * at)
                if found["error_code"] != REQUEST_TIMED_OUT:
                    break
            assert found["offset"] == at, (who, at, found)
        local = self.plain.offset(EARLIEST_LOCAL)
        print(f"{who} serves {self.plain.offset(LATEST)} records, {local} of them from copies, and all transactions")

    def move(self, replicas: list[int]) -> None:
        for topic in (self.plain, self.transactions):
            topic.move(replicas)


def run(nodes: Nodes) -> None:
    brokers, (first, second) = Brokers(nodes.ports), nodes.brokers
    first.kafka = apache_kafka.Jvm(more=PLUG_IN)

    def start(node: Member, program: str) -> None:
        node.start(node.port, program=program)
        until(f"{program} is up", lambda: len(brokers.ask("Metadata", 9, {"topics": []})["brokers"]) >= node.id, 180)

    first.format(program=KAFKA)
    start(first, KAFKA)
    records = Records(brokers)
    records.grow()
    records.check(1, "Kafka")
    first.stop()
    start(first, VLTAVA)
    records.check(1, "Vltava, in Kafka's place,")
    records.grow()
    records.check(1, "Vltava, with copies of its own,")
    first.stop()
    start(first, KAFKA)
    records.check(1, "Kafka, back in its place,")
    records.grow()
    second.format()
    start(second, VLTAVA)
    records.move([2])
    records.check(2, "Vltava, a new replica of Kafka's,")
    records.grow()
    # A new replica of Kafka forgets the transactions that are open at the end of the copies, also those of Kafka's own
    # copies, and then serves their records although they abort.
    records.grow(aborts=False)
    records.move([1])
    records.check(1, "Kafka, a new replica of Vltava's,")


def main() -> None:
    if reason := apache_kafka.missing():
        sys.exit(reason)
    with tempfile.TemporaryDirectory() as directory:
        store = {"remote.log.storage.manager.class.name": CLASS, "rsm.config.dir": f"{directory}/copies"}
        nodes = Nodes(Path(directory), one_controller(2), EAGER | replicated(1) | store)
        try:
            run(nodes)
        except BaseException:
            for log in sorted(Path(directory).glob("*/*.log")):
                print(f"--- node {log.parent.name}", *log.read_text().splitlines()[-30:], sep="\n", file=sys.stderr)
            raise
        finally:
            nodes.end()


if __name__ == "__main__":
    main()
