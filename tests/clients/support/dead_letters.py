"""Dead letters as a broker writes them, without the wait for a share group to give up."""

from confluent_kafka import Producer

ANY_PARTITION = -1


def write_letter(
    producer: Producer,
    queue: str,
    origin: str,
    copy: str | bytes | None = None,
    key: bytes | None = None,
    into: int = ANY_PARTITION,
    **more: str,
) -> None:
    """Writes a letter for the record at `origin`, such as `jobs-0@7`, `into` a partition of the queue.

    `copy` is the letter's copy of the value.
    """
    place, offset = origin.split("@")
    topic, partition = place.rsplit("-", 1)
    facts = {"topic": topic, "partition": partition, "offset": offset, "group": "workers"}
    facts |= {"message": "Offset rejected.", **more}
    headers = [(f"__dlq.errors.{name}", text.encode()) for name, text in facts.items()]
    producer.produce(queue, copy, key, partition=into, headers=headers)
