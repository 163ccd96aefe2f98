"""Dead letters as a broker writes them, without the wait for a share group to give up."""

from confluent_kafka import Producer


def write_letter(producer: Producer, queue: str, origin: str, copy: str | None = None, group: str = "workers") -> None:
    """Writes a letter for the record at `origin`, such as `jobs-0@7`. `copy` is the letter's copy of the value."""
    place, offset = origin.split("@")
    topic, partition = place.rsplit("-", 1)
    facts = {"topic": topic, "partition": partition, "offset": offset, "group": group, "message": "Offset rejected."}
    producer.produce(queue, copy, headers=[(f"__dlq.errors.{name}", text.encode()) for name, text in facts.items()])
