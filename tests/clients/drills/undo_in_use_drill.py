"""A topic is deleted under running clients of Java and librdkafka, and one command gives it its name back."""

import argparse
import io
import itertools
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import cast

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from support import apache_kafka
from support.node import until
from support.nodes import Nodes, combined
from support.web import tool

TOPIC, PARTITIONS = "orders", 3
WRITERS = ("java-idempotent", "java-transactional", "rd-idempotent", "rd-transactional")
READERS = ("java-classic", "java-consumer", "rd-classic", "rd-consumer")


def insist(call: Callable[[], None]) -> None:
    """Repeats a call for as long as librdkafka says that it must be repeated."""
    while True:
        try:
            return call()
        except KafkaException as error:
            if error.args[0].fatal() or not error.args[0].retriable():
                raise


class Applications(ExitStack):
    """Producers and consumers of both libraries. `values` has all that each has written with success, or read."""

    def __init__(self, folder: Path, address: str) -> None:
        super().__init__()
        self.settings = {"bootstrap.servers": address, "log_level": 0}
        self.values: dict[str, list[str]] = defaultdict(list)
        self.is_over, self.threads = threading.Event(), list[threading.Thread]()
        self.java = self.enter_context(apache_kafka.start_source("TopicUser", folder, address, TOPIC))
        self.callback(self.stop)
        works: list[Callable[[], None]] = [self.listen, self.write, self.transact]
        works += [partial(self.read, "classic"), partial(self.read, "consumer")]
        for work in works:
            self.threads.append(threading.Thread(target=work, daemon=True))
            self.threads[-1].start()

    def stop(self) -> None:
        self.is_over.set()
        self.java.kill()
        for thread in self.threads:
            # A client that hangs must not hide the failure.
            thread.join(10)

    def listen(self) -> None:
        for line in io.BufferedReader(cast(io.RawIOBase, self.java.stdout)):
            name, value = line.decode().split()
            self.values[name].append(value)

    def write(self) -> None:
        def delivered(error: KafkaError | None, message: Message) -> None:
            if error is None:
                self.values["rd-idempotent"].append(message.value().decode())

        producer = Producer(self.settings | {"enable.idempotence": True})
        for number in itertools.takewhile(lambda _: not self.is_over.wait(0.02), itertools.count()):
            try:
                producer.produce(TOPIC, f"rd-idempotent:{number}", str(number), on_delivery=delivered)
            except KafkaException as error:
                if error.args[0].code() == KafkaError._FATAL:
                    raise
            producer.poll(0)

    def transact(self) -> None:
        producer = Producer(self.settings | {"transactional.id": "rd-transactional"})
        producer.init_transactions(60)
        for number in itertools.takewhile(lambda _: not self.is_over.is_set(), itertools.count()):
            values = [f"rd-transactional:{number}{part}" for part in "ab"]
            producer.begin_transaction()
            try:
                for value in values:
                    producer.produce(TOPIC, value, value)
                time.sleep(0.04)
                insist(producer.commit_transaction)
                self.values["rd-transactional"] += values
            except KafkaException:
                # After a fatal failure this fails too.
                insist(producer.abort_transaction)

    def read(self, protocol: str) -> None:
        own = {"group.id": f"rd-{protocol}", "group.protocol": protocol, "auto.offset.reset": "earliest"}
        with closing(Consumer(self.settings | own)) as consumer:
            consumer.subscribe([TOPIC])
            while not self.is_over.is_set():
                if (message := consumer.poll(0.1)) and not message.error():
                    self.values[f"rd-{protocol}"].append(message.value().decode())

    def written(self) -> set[str]:
        return {value for name in WRITERS for value in self.values[name].copy()}

    def until_all_go_on(self, seconds: float) -> None:
        """Waits until each producer has written something new, and each consumer has read a new value."""
        counts = {name: len(self.values[name]) for name in WRITERS}

        def idle() -> list[str]:
            assert all(thread.is_alive() for thread in self.threads), "a client has ended"
            new = {name: set(self.values[name][count + 10 :]) for name, count in counts.items()}
            fresh = set[str]().union(*new.values())
            unread = [name for name in READERS if fresh.isdisjoint(self.values[name][-2000:])]
            return [name for name in WRITERS if not new[name]] + unread

        deadline = time.monotonic() + seconds
        while waiting := idle():
            assert time.monotonic() < deadline, f"{waiting} do not go on"
            time.sleep(0.1)


def stored(admin: AdminClient, address: str) -> dict[str, list[str]]:
    """The committed values of the topic, and of those to which its namesakes have moved."""
    topics = [it for name, it in admin.list_topics(timeout=60).topics.items() if name.startswith(TOPIC)]
    places = [TopicPartition(it.topic, partition, -2) for it in topics for partition in it.partitions]
    found, ends = defaultdict(list), set[tuple[str, int]]()
    with closing(Consumer({"bootstrap.servers": address, "group.id": "x", "enable.partition.eof": True})) as consumer:
        # A partition that is written all the time may never be seen at its end.
        highs = {(it.topic, it.partition): consumer.get_watermark_offsets(it, timeout=60)[1] for it in places}
        consumer.assign(places)
        while len(ends) < len(places):
            message = consumer.poll(60)
            assert message is not None
            place = (message.topic(), message.partition())
            if message.error() or message.offset() >= highs[place]:
                ends.add(place)
            else:
                found[message.topic()].append(message.value().decode())
    return found


def drill(folder: Path, rounds: int, seconds: float = 120) -> str:
    nodes = Nodes(folder, combined(3), {"undo.initial.window.ms": 3_600_000})

    def run(*arguments: str) -> None:
        result = tool(*arguments, "--bootstrap-server", nodes.address)
        assert result.returncode == 0, result.stdout + result.stderr

    with ExitStack() as stack:
        stack.callback(nodes.end)
        nodes.format().start()
        admin = AdminClient({"bootstrap.servers": nodes.address, "log_level": 0})
        until("all brokers serve", lambda: len(admin.list_topics(timeout=60).brokers) == 3)
        run("topics", "--create", "--topic", TOPIC, "--partitions", str(PARTITIONS), "--replication-factor", "3")
        applications, pauses = stack.enter_context(Applications(folder, nodes.address)), []
        applications.until_all_go_on(seconds)
        for number in range(1, rounds + 1):
            run("topics", "--delete", "--topic", TOPIC)
            until("a producer has created the topic again", lambda: has_namesake(admin))
            time.sleep(number % 4)
            run("undo", TOPIC, "--execute")
            began = time.monotonic()
            applications.until_all_go_on(seconds)
            pauses.append(time.monotonic() - began)
            assert len(admin.list_topics(timeout=60).topics[TOPIC].partitions) == PARTITIONS
        written = applications.written()
        until("all that was acknowledged is stored", lambda: written <= counted(admin, nodes.address).keys())
        for name, values in stored(admin, nodes.address).items():
            assert len(values) == len(set(values)), f"{name} has a record twice"
        # A batch that the deletion has left without an answer is sent again, to the namesake.
        in_two = [value for value, count in counted(admin, nodes.address).items() if count > 1]
        assert all("idempotent" in value for value in in_two), f"a transaction is in two topics: {in_two}"
        wanted = written & set(stored(admin, nodes.address)[TOPIC])
        for name in READERS:
            until(f"{name} has read all of the topic", partial(wanted.issubset, applications.values[name]), seconds)
        return f"{rounds} times: all {len(written)} records are there; all clients went on within {max(pauses):.0f} s"


def has_namesake(admin: AdminClient) -> bool:
    topic = admin.list_topics(timeout=60).topics.get(TOPIC)
    return topic is not None and len(topic.partitions) == 1


def counted(admin: AdminClient, address: str) -> Counter[str]:
    return Counter(itertools.chain(*stored(admin, address).values()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=20, help="how often the topic is deleted")
    with tempfile.TemporaryDirectory() as folder:
        print(drill(Path(folder), parser.parse_args().rounds))


if __name__ == "__main__":
    main()
