"""Five clients of librdkafka with default settings, for drills/mirror_switch.py.

    python -m support.moving_clients SERVERS AUTHORITY PASSWORD

Each line has a role; `ok`, `error`, `fatal` or `done`; and a record's value or the error. Any input ends the producers,
and the end of the input the program. MovingClients.java and moving_go do the same.
"""

import itertools
import os
import sys
import threading
from collections.abc import Callable
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

IS_OVER = threading.Event()


def say(*words: object) -> None:
    os.write(1, (" ".join(map(str, words)).replace("\n", " ") + "\n").encode())


def settings(role: str) -> dict[str, Any]:
    return {
        "bootstrap.servers": sys.argv[1],
        "client.id": f"librdkafka-{role}",
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": sys.argv[2],
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": "app",
        "sasl.password": sys.argv[3],
    }


def tell(role: str, error: Any, message: Any) -> None:
    if error:
        say(role, "fatal" if error.fatal() else "error", error)
    else:
        say(role, "ok", message.value().decode())


def idempotent(role: str) -> None:
    producer = Producer(settings(role) | {"enable.idempotence": True})
    for number in itertools.takewhile(lambda _: not IS_OVER.wait(0.2), itertools.count()):
        producer.produce(
            f"librdkafka-{role}", str(number), partition=number % 2, on_delivery=lambda *it: tell(role, *it)
        )
        producer.poll(0)
    producer.flush()


def transactional(role: str) -> None:
    producer = Producer(settings(role) | {"transactional.id": "librdkafka"})
    producer.init_transactions()
    for number in itertools.takewhile(lambda _: not IS_OVER.wait(0.5), itertools.count(0, 2)):
        try:
            producer.begin_transaction()
            for one in (number, number + 1):
                producer.produce(f"librdkafka-{role}", str(one), partition=one % 2)
            producer.commit_transaction()
            say(role, "ok", number)
            say(role, "ok", number + 1)
        except KafkaException as error:
            say(role, "error", error)
            producer.abort_transaction()


def read(role: str) -> None:
    more: dict[str, Any] = {"enable.auto.commit": False} if role == "assigned" else {"group.protocol": role}
    consumer = Consumer(settings(role) | {"group.id": f"librdkafka-{role}", "auto.offset.reset": "earliest"} | more)
    if role == "assigned":
        consumer.assign([TopicPartition("librdkafka-idempotent", partition, 0) for partition in (0, 1)])
    else:
        consumer.subscribe(["librdkafka-idempotent"])
    while True:
        if (message := consumer.poll(1)) is not None:
            tell(role, message.error(), message)


def run(work: Callable[[str], None], role: str) -> None:
    try:
        work(role)
        say(role, "done")
    except KafkaException as error:
        say(role, "fatal", error)


if __name__ == "__main__":
    readers = [(read, role) for role in ("classic", "consumer", "assigned")]
    for pair in [(idempotent, "idempotent"), (transactional, "transactional"), *readers]:
        threading.Thread(target=run, args=pair, daemon=True).start()
    sys.stdin.readline()
    IS_OVER.set()
    sys.stdin.read()
    os._exit(0)
