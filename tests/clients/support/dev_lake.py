"""One node with tables in a directory."""

import io
import json
import struct
from functools import cached_property
from pathlib import Path
from typing import Any

import fastavro
import pyarrow.parquet
from confluent_kafka import Producer

from support.lake import Readers, status
from support.web import RegistryNode, tool


class Dev(RegistryNode):
    """`vltava dev`, which needs no setting for tables."""

    @cached_property
    def readers(self) -> Readers:
        return Readers(f"{self.web.url}/iceberg")

    @cached_property
    def producer(self) -> Producer:
        return Producer({"bootstrap.servers": self.address, "enable.idempotence": True, "log_level": 0})

    def register(self, topic: str, schema: Any, kind: str = "AVRO") -> bytes:
        """Gives the prefix of the schema's records."""
        body = {"schema": schema if isinstance(schema, str) else json.dumps(schema), "schemaType": kind}
        return struct.pack(">bi", 0, self.web.ok("POST", f"/subjects/{topic}-value/versions", body)["id"])

    def tables(self, *arguments: object) -> str:
        done = tool("tables", "-b", self.address, *map(str, arguments))
        return done.stdout + done.stderr

    def put(self, topic: str, *values: bytes | None, **more: Any) -> None:
        for value in values:
            self.producer.produce(topic, value, **more)
        assert self.producer.flush(60) == 0

    def avro(self, topic: str, fields: dict[str, Any], **record: Any) -> bytes:
        schema = {"type": "record", "name": "R", "fields": [{"name": key, "type": it} for key, it in fields.items()]}
        fastavro.schemaless_writer(out := io.BytesIO(), schema, record)
        return self.register(topic, schema) + out.getvalue()

    def folder(self, table: str) -> Path:
        return Path(status(self.address, table)["entry"]["folder"].removeprefix("file://"))

    def unpacked(self, table: str) -> str:
        """The content of all files in a table's folder. One that is not whole fails."""

        def content(file: Path) -> object:
            if ".avro" in file.name:
                return list(fastavro.reader(io.BytesIO(file.read_bytes())))
            return pyarrow.parquet.read_table(file).to_pylist() if ".parquet" in file.name else file.read_text()

        return str([content(file) for file in self.folder(table).rglob("*") if file.is_file()])
