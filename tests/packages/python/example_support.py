"""Helpers of the examples."""

import os

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

# With APP=naive each application makes its usual mistake, and its test fails.
CAREFUL = os.environ.get("APP") != "naive"


def send(producer: Producer, topic: str, value: str) -> None:
    """Writes a record, and waits for its acknowledgement."""
    errors = []
    producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0, "no answer"
    if errors[0]:
        raise KafkaException(errors[0])


def read_all(servers: str, topic: str) -> list[str]:
    """The committed records of a topic with one partition. A last record marks the end, so no timeout has to."""
    send(Producer({"bootstrap.servers": servers}), topic, "end")
    settings = {"bootstrap.servers": servers, "group.id": "test", "enable.auto.commit": False, "fetch.wait.max.ms": 10}
    with Consumer({**settings, "isolation.level": "read_committed"}) as consumer:
        consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        return list(iter(lambda: consumer.poll(60).value().decode(), "end"))
