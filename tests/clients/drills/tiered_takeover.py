"""Shows that Apache Kafka and Vltava share tiered storage: the copies, their metadata, and the log directory.

1. Kafka writes records and transactions, and copies them with its plug-in LocalTieredStorage.
2. Vltava takes the node's place with the same server.properties, serves everything, and copies more.
3. Kafka takes its place back, and serves everything.
4. A second node of Vltava becomes a replica behind Kafka's copies, and then Kafka behind Vltava's.
"""

import sys
import tempfile
from pathlib import Path
from typing import Any

from support import apache_kafka
from support.node import Process, Server, binary, free_ports, listens, until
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
        assert [self.plain.offset(BEGIN + 1000 * at) for at in range(self.count)] == list(range(self.count))
        local = self.plain.offset(EARLIEST_LOCAL)
        print(f"{who} serves {self.plain.offset(LATEST)} records, {local} of them from copies, and all transactions")

    def move(self, replicas: list[int]) -> None:
        for topic in (self.plain, self.transactions):
            topic.move(replicas)


def write_properties(directory: Path, node: int, ports: list[int]) -> str:
    is_controller = node == 1
    own: dict[str, Any] = {
        "node.id": node,
        "process.roles": "broker" + ",controller" * is_controller,
        "controller.quorum.voters": f"1@127.0.0.1:{ports[0]}",
        "listeners": f"PLAINTEXT://127.0.0.1:{ports[node]}" + f",CONTROLLER://127.0.0.1:{ports[0]}" * is_controller,
        "log.dirs": directory / f"data-{node}",
        "remote.log.storage.manager.class.name": CLASS,
        "rsm.config.dir": directory / "copies",
    }
    file = directory / f"{node}.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in (EAGER | replicated(1) | own).items()))
    return str(file)


def run(directory: Path, first: Process, second: Process) -> None:
    ports = free_ports(3)
    brokers = Brokers({1: ports[1], 2: ports[2]})
    one, two = (write_properties(directory, node, ports) for node in (1, 2))

    def start(process: Process, command: list[str], node: int, name: str) -> None:
        process.spawn(command, str(directory / f"{name}.log"), stdout=sys.stderr)

        def is_up() -> bool:
            assert process.process.poll() is None, f"{name} has ended"
            return listens(ports[node]) and len(brokers.ask("Metadata", 9, {"topics": []})["brokers"]) >= node

        until(f"{name} is up", is_up, 180)

    def stop(process: Process) -> None:
        process.process.terminate()
        process.process.wait(120)

    apache_kafka.format_storage(one, Server.CLUSTER_ID)
    start(first, apache_kafka.server(one, more=PLUG_IN), 1, "kafka")
    records = Records(brokers)
    records.grow()
    records.check(1, "Kafka")
    stop(first)
    start(first, [binary(), "server", one], 1, "vltava")
    records.check(1, "Vltava, in Kafka's place,")
    records.grow()
    records.check(1, "Vltava, with copies of its own,")
    stop(first)
    start(first, apache_kafka.server(one, more=PLUG_IN), 1, "kafka")
    records.check(1, "Kafka, back in its place,")
    records.grow()
    second.spawn([binary(), "storage", "format", "-t", Server.CLUSTER_ID, "-c", two], str(directory / "second.log"))
    assert second.process.wait() == 0
    start(second, [binary(), "server", two], 2, "second")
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
    first, second = Process(), Process()
    with tempfile.TemporaryDirectory() as directory:
        try:
            run(Path(directory), first, second)
        except BaseException:
            for log in sorted(Path(directory).glob("*.log")):
                print(f"--- {log.name}", *log.read_text().splitlines()[-30:], sep="\n", file=sys.stderr)
            raise
        finally:
            first.end()
            second.end()


if __name__ == "__main__":
    main()
