"""The records of a life. LifeClients.java writes the same."""

import json

# Each value has this schema, with the id 1, so that any topic can be validated or masked.
SCHEMA = json.dumps(
    {
        "type": "record",
        "name": "Life",
        "fields": [
            {"name": "number", "type": "string"},
            {"name": "secret", "type": "string", "confluent:tags": ["PII"]},
        ],
    }
)


def secret(topic: str) -> bytes:
    """The text that only the records of this topic have."""
    return f"secret of {topic}.".encode()


def value(topic: str, number: int) -> bytes:
    fields = [str(number).encode(), secret(topic)]
    return b"\0\0\0\0\1" + b"".join(bytes([2 * len(text)]) + text for text in fields)


def number_in(value: bytes) -> int:
    return int(value[6 : 6 + value[5] // 2])
