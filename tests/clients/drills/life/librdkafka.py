"""The writers and readers of a life that use librdkafka. clients.py has the protocol.

They run in a process of their own, whose argument is the clients' settings as JSON.
"""

import faulthandler
import itertools
import json
import os
import signal
import sys
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from drills.life.ledger import KEYS
from drills.life.records import number_in, value

# The number of records in a transaction.
ROUND = 10
OFFSET_SECONDS = 15
# What a producer raises after a fatal error: sometimes the bare error, or a SystemError that it has caused.
FAILURES = (KafkaException, KafkaError, SystemError, TimeoutError)
PAUSE_SECONDS: dict[str, float] = {}
MAY_WRITE: defaultdict[str, threading.Event] = defaultdict(threading.Event)


def say(*words: object) -> None:
    os.write(1, (" ".join(map(str, words)).replace("\n", " ") + "\n").encode())


def settings(**more: object) -> dict[str, Any]:
    return json.loads(sys.argv[1]) | {key.replace("_", "."): it for key, it in more.items()}


def send(producer: Producer, topic: str, numbers: range) -> None:
    def tell(error: Any, message: Any) -> None:
        if error:
            say("error", topic, error)
        elif message.offset() is not None:
            say("acknowledged", topic, message.partition(), message.offset(), number_in(message.value()))

    for number in numbers:
        producer.produce(topic, value(topic, number), str(number % KEYS), on_delivery=tell)
        producer.poll(0)
        time.sleep(PAUSE_SECONDS[topic])


def send_offset(producer: Producer, offset: TopicPartition, group: object) -> None:
    """The call can hang beyond its timeout, so it has a timer of its own, as docs/develop/clients.md advises."""
    caller = ThreadPoolExecutor(1)
    call = caller.submit(producer.send_offsets_to_transaction, [offset], group, OFFSET_SECONDS)
    caller.shutdown(wait=False)
    call.result(OFFSET_SECONDS + 1)


def transact(producer: Producer, topic: str, numbers: range, group: object) -> None:
    """Writes a transaction with an offset, and aborts every fifth."""
    outcome = "aborted"
    try:
        producer.begin_transaction()
        send(producer, topic, numbers)
        send_offset(producer, TopicPartition(topic, 0, numbers.stop), group)
        if numbers.start % (5 * ROUND) == 0:
            producer.flush(60)
            producer.abort_transaction(60)
        else:
            outcome = "doubtful"
            producer.commit_transaction(60)
            outcome = "committed"
    finally:
        say(outcome, topic, numbers.start, numbers.stop)


def retire(producer: Producer) -> None:
    """Empties a producer that has failed. Destroying one that still has records can crash the process."""
    producer.purge()
    while len(producer) > 0:
        with suppress(*FAILURES):
            producer.poll(0.1)


def write(topic: str, is_transactional: bool) -> None:
    # The log then says why an idempotent producer has numbered its batches anew, which can double records.
    own = {"transactional_id": topic} if is_transactional else {"enable_idempotence": True, "debug": "eos"}
    group = Consumer(settings(group_id=f"{topic}-progress")).consumer_group_metadata()
    producer = None
    for first in itertools.count(0, ROUND):
        numbers = range(first, first + ROUND)
        try:
            if producer is None:
                producer = Producer(settings(**own, request_timeout_ms=9000))
                if is_transactional:
                    producer.init_transactions(60)
            if not MAY_WRITE[topic].is_set():
                producer.flush()
                say("paused", topic)
                MAY_WRITE[topic].wait()
            if is_transactional:
                transact(producer, topic, numbers, group)
            else:
                send(producer, topic, numbers)
        except FAILURES as error:
            say("error", topic, repr(error))
            if producer is not None:
                retire(producer)
            producer = None


def read(topic: str, protocol: str) -> None:
    own = {"group_id": topic, "group_protocol": protocol, "auto_offset_reset": "earliest"}
    while True:
        consumer = Consumer(settings(**own, auto_commit_interval_ms=2000, fetch_wait_max_ms=2000))
        consumer.subscribe([topic])
        while True:
            if (message := consumer.poll(1)) is None:
                continue
            if (error := message.error()) is None:
                say("delivered", topic, number_in(message.value()))
                continue
            say("error", topic, error)
            # librdkafka gives up a partition for which it could not fetch the offset, and only a new member goes on.
            if error.fatal() or "Failed to fetch committed offsets" in error.str():
                break
        consumer.close()


def main() -> None:
    faulthandler.register(signal.SIGQUIT)
    for line in sys.stdin:
        order, topic, *more = line.split()
        if order == "pause":
            MAY_WRITE[topic].clear()
        elif order == "resume":
            MAY_WRITE[topic].set()
        elif order == "write":
            MAY_WRITE[topic].set()
            PAUSE_SECONDS[topic] = int(more[1]) / 1000
            threading.Thread(target=write, args=(topic, more[0] == "True"), daemon=True).start()
        else:
            threading.Thread(target=read, args=(topic, *more), daemon=True).start()
    os._exit(0)
