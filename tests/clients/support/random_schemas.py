"""Random schemas with compatible histories in three formats. Each format's own library writes and reads the records.

A format gives the text of a schema, a random record's bytes, and the row that docs/lake/tables.md promises for these.
"""

import base64
import datetime
import decimal
import io
import itertools
import json
import random
import uuid
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import fastavro
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, timestamp_pb2

EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
Declared = descriptor_pb2.FieldDescriptorProto


@dataclass
class Type:
    """A struct, a union, a list, a map, or one of a format's scalars. As a field it has the column `f<number>`."""

    kind: str
    number: int
    is_optional: bool
    inner: list["Type"] = field(default_factory=list)
    is_renamed: bool = False

    @property
    def column(self) -> str:
        return f"f{self.number}"

    @property
    def name(self) -> str:
        return self.column + "_renamed" * self.is_renamed

    def walk(self) -> Iterator["Type"]:
        yield self
        for one in self.inner:
            yield from one.walk()


def without_nulls(value: Any) -> Any:
    """A row without the null fields of its structs, and with its maps sorted."""
    if isinstance(value, dict):
        return {name: without_nulls(one) for name, one in value.items() if one is not None}
    if isinstance(value, list | tuple):
        items = type(value)(map(without_nulls, value))
        return sorted(items) if items and isinstance(items[0], tuple) else items
    return value


class Format:
    name: str
    scalars: list[str]
    wider: dict[str, str]
    changes = ("add", "widen", "remove", "rename")

    def __init__(self, seed: int) -> None:
        self.random, self.numbers = random.Random(seed), itertools.count(1)
        self.root = self.new_type(4, "struct")

    def new_type(self, depth: int, kind: str = "", nested: tuple[str, ...] = ("list", "map", "union")) -> Type:
        is_nested = depth > 0 and self.random.random() < 0.55
        kind = kind or self.random.choice(["struct", *nested] if is_nested else self.scalars)
        made = Type(kind, next(self.numbers), self.random.random() < 0.5)
        if kind == "struct":
            made.inner = [self.new_type(depth - 1) for _ in range(self.random.randint(1, 3) + max(depth - 1, 0))]
        elif kind == "union":
            made.inner = [self.new_type(depth - 1, one) for one in ("string", "double", "struct")]
        elif kind in ("list", "map"):
            made.inner = [self.new_type(depth - 1, nested=() if self.name == "PROTOBUF" else nested)]
        return made

    def evolve(self) -> None:
        for change in self.changes:
            fields = self.random.choice([one for one in self.root.walk() if one.kind == "struct"]).inner
            chosen = self.random.choice(fields)
            if change == "add":
                fields.append(self.new_type(2))
                fields[-1].is_optional = True
            elif change == "widen":
                for one in self.random.choices(list(self.root.walk()), k=10):
                    one.kind = self.wider.get(one.kind, one.kind)
            elif change == "remove" and len(fields) > 1 and chosen.kind != "union":
                fields.remove(chosen)
            elif change == "rename" and chosen.kind not in ("union", "map"):
                chosen.is_renamed = chosen.number < self.first_new

    def next_version(self) -> str:
        """The text of the schema after some changes. Fields that had no column before keep their names."""
        self.first_new = next(self.numbers) if hasattr(self, "first_new") else 0
        self.evolve()
        return self.text()

    def text(self) -> str:
        raise NotImplementedError

    def record(self) -> tuple[bytes, Any]:
        raise NotImplementedError

    def integer(self, least: int, most: int) -> int:
        return self.random.choice([least, most, 0, self.random.randint(least, most), self.random.randrange(100)])

    def scalar(self, kind: str) -> Any:
        instant = EPOCH + datetime.timedelta(microseconds=self.integer(-(2**55), 2**55))
        match kind.split("-")[0]:
            case "string":
                return "".join(self.random.choices('ab ž"\n🌊\U0010ffff', k=self.random.randrange(24)))
            case "bytes" | "fixed":
                return self.random.randbytes(4 if kind == "fixed" else self.random.randrange(5))
            case "boolean" | "bool":
                return self.random.random() < 0.5
            case "float" | "double":
                return self.random.choice([0.0, 0.5, self.random.uniform(-1e9, 1e9)])
            case "enum":
                return self.random.choice("AB")
            case "decimal":
                most = 10 ** int(kind.split("-")[1]) - 1
                return decimal.Decimal(f"{self.integer(-most, most)}e-2")
            case "uuid":
                return uuid.UUID(int=self.random.getrandbits(128))
            case "timestamp" | "local" | "date" | "time" as part:
                parts = {"local": instant.replace(tzinfo=None), "date": instant.date(), "time": instant.time()}
                return parts.get(part, instant)
        bits = 32 if kind == "int" or kind.endswith("32") else 64
        return (
            self.integer(0, 2**bits - 1) if kind[0] in "uf" else self.integer(-(2 ** (bits - 1)), 2 ** (bits - 1) - 1)
        )

    def value(self, of: Type, may_be_null: bool = True) -> Any:
        if may_be_null and of.is_optional and self.random.random() < 0.25:
            return None
        count = range(self.random.randrange(4))
        match of.kind:
            case "struct":
                return {one.name: self.value(one) for one in of.inner}
            case "union":
                return self.value(self.random.choice(of.inner), False)
            case "list":
                return [self.value(of.inner[0]) for _ in count]
            case "map":
                return {self.scalar("string"): self.value(of.inner[0]) for _ in count}
        return self.scalar(of.kind)

    def row(self, of: Type, value: Any) -> Any:
        match of.kind:
            case _ if value is None:
                return None
            case "struct":
                return {one.column: self.row(one, value[one.name]) for one in of.inner}
            case "list":
                return [self.row(of.inner[0], one) for one in value]
            case "map":
                return [(key, self.row(of.inner[0], one)) for key, one in value.items()]
            case "union" if self.name == "JSON":
                return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
            case "union":
                branch = of.inner[[str, float, dict].index(type(value))]
                return {f"T{branch.number}" if branch.inner else branch.kind: self.row(branch, value)}
        return str(value) if of.kind == "uuid" else value


class Avro(Format):
    name, wider = "AVRO", {"int": "long", "float": "double"}
    logical = {"date": "int", "time-millis": "int", "uuid": "string"}
    logical |= dict.fromkeys(["time-micros", "timestamp-millis", "timestamp-micros", "local-timestamp-micros"], "long")
    scalars = [*wider, *wider, *wider.values(), *logical, "string", "bytes", "boolean", "enum", "fixed"]
    scalars += ["decimal-9", "decimal-18", "decimal-19", "decimal-38"]

    def nullable(self, of: Type) -> Any:
        branches = ["null"] * of.is_optional + [self.schema(one) for one in (of.inner if of.kind == "union" else [of])]
        return branches if len(branches) > 1 else branches[0]

    def field(self, of: Type) -> dict[str, Any]:
        default = {"default": None} if of.is_optional else {}
        return {"name": of.name, "aliases": [of.column] * of.is_renamed, "type": self.nullable(of), **default}

    def schema(self, of: Type) -> Any:
        named = {"name": f"T{of.number}", "type": of.kind}
        match of.kind.split("-"):
            case ["struct"]:
                return {**named, "type": "record", "fields": [self.field(one) for one in of.inner]}
            case ["list"]:
                return {"type": "array", "items": self.nullable(of.inner[0])}
            case ["map"]:
                return {"type": "map", "values": self.nullable(of.inner[0])}
            case ["enum"]:
                return {**named, "symbols": ["A", "B"]}
            case ["fixed"]:
                return {**named, "size": 4}
            case ["decimal", digits]:
                return {"type": "bytes", "logicalType": "decimal", "precision": int(digits), "scale": 2}
        return {"type": self.logical[of.kind], "logicalType": of.kind} if of.kind in self.logical else of.kind

    def text(self) -> str:
        return json.dumps(self.schema(self.root))

    def record(self) -> tuple[bytes, Any]:
        schema, out = self.schema(self.root), io.BytesIO()
        fastavro.schemaless_writer(out, schema, self.value(self.root, False))
        return out.getvalue(), self.row(self.root, fastavro.schemaless_reader(io.BytesIO(out.getvalue()), schema, None))


class Json(Format):
    name, scalars, changes = "JSON", ["string", "integer", "double", "boolean", "enum"], ("add",) * 4

    def nullable(self, of: Type) -> Any:
        branches = [self.schema(one) for one in (of.inner if of.kind == "union" else [of])]
        branches += [{"type": "null"}] * of.is_optional
        return {"oneOf": branches} if len(branches) > 1 else branches[0]

    def schema(self, of: Type) -> Any:
        match of.kind:
            case "struct":
                properties = {one.name: self.nullable(one) for one in of.inner}
                return {"type": "object", "properties": properties, "additionalProperties": False}
            case "list":
                return {"type": "array", "items": self.nullable(of.inner[0])}
            case "map":
                return {"type": "object", "additionalProperties": self.nullable(of.inner[0])}
            case "enum":
                return {"type": "string", "enum": ["A", "B"]}
        return {"type": of.kind.replace("double", "number")}

    def text(self) -> str:
        return json.dumps(self.schema(self.root))

    def record(self) -> tuple[bytes, Any]:
        text = json.dumps(self.value(self.root, False))
        return text.encode(), self.row(self.root, json.loads(text))


class Protobuf(Format):
    name, wider = "PROTOBUF", {"int32": "int64", "sint32": "sint64"}
    scalars = ["string", "bytes", "bool", "float", "double", "enum", "timestamp"]
    scalars += [kind + bits for kind in ("int", "sint", "uint", "fixed", "sfixed") for bits in ("32", "64")]

    @staticmethod
    def key_kind(of: Type) -> str:
        return ["string", "int32", "uint64", "bool"][of.number % 4]

    def declare(self, message: Any, name: str, number: int, of: Type, **more: Any) -> None:
        made = message.field.add(name=name, number=number, **{"label": Declared.LABEL_OPTIONAL, **more})
        names = {"struct": f".T{of.number}", "timestamp": ".google.protobuf.Timestamp", "enum": ".Letter"}
        made.type = getattr(Declared, f"TYPE_{of.kind.upper()}", Declared.TYPE_MESSAGE)
        if of.kind in names:
            made.type_name = names[of.kind]
        elif of.kind == "map":
            entry = message.nested_type.add(name=f"F{number}Entry", options={"map_entry": True})
            self.declare(entry, "key", 1, Type(self.key_kind(of), 0, False))
            self.declare(entry, "value", 2, of.inner[0])
            made.type_name, made.label = f".{message.name}.{entry.name}", Declared.LABEL_REPEATED

    def text(self) -> str:
        # No message may be removed.
        self.structs: dict[int, Type] = getattr(self, "structs", {})
        for top in [self.root, *self.structs.values()]:
            self.structs |= {one.number: one for one in top.walk() if one.kind == "struct"}
        file = descriptor_pb2.FileDescriptorProto(name="t.proto", syntax="proto3")
        file.dependency.append(timestamp_pb2.DESCRIPTOR.name)
        file.enum_type.add(name="Letter", value=[{"name": "A", "number": 0}, {"name": "B", "number": 1}])
        for number, struct in self.structs.items():
            message = file.message_type.add(name=f"T{number}")
            for one in struct.inner:
                if one.kind == "list":
                    self.declare(message, one.name, one.number, one.inner[0], label=Declared.LABEL_REPEATED)
                elif one.kind == "union":
                    for branch in one.inner:
                        self.declare(message, branch.name, branch.number, branch, oneof_index=len(message.oneof_decl))
                    message.oneof_decl.add(name=one.name)
                else:
                    self.declare(message, one.name, one.number, one)
        pool = descriptor_pool.DescriptorPool()
        pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
        pool.Add(file)
        self.message = message_factory.GetMessageClass(pool.FindMessageTypeByName("T1"))
        return base64.b64encode(file.SerializeToString()).decode()

    def value(self, of: Type, may_be_null: bool = True) -> Any:
        count = range(self.random.randrange(4))
        match of.kind:
            case _ if may_be_null and self.random.random() < 0.25:
                return None
            case "struct":
                chosen = [self.random.choice(one.inner) if one.kind == "union" else one for one in of.inner]
                return {one.name: self.value(one) for one in chosen}
            case "list":
                return [self.value(of.inner[0], False) for _ in count]
            case "map":
                return {self.scalar(self.key_kind(of)): self.value(of.inner[0], False) for _ in count}
            case "timestamp":
                return {"seconds": self.integer(-(2**35), 2**35), "nanos": self.integer(0, 999_999) * 1000}
        return self.random.randrange(2) if of.kind == "enum" else self.scalar(of.kind)

    def row(self, of: Type, value: Any) -> Any:
        match of.kind:
            case "struct":
                fields = [it for one in of.inner for it in (one.inner if one.kind == "union" else [one])]
                declared = value.DESCRIPTOR.fields_by_name
                fields = [one for one in fields if not declared[one.name].has_presence or value.HasField(one.name)]
                return {one.column: self.row(one, getattr(value, one.name)) for one in fields}
            case "timestamp":
                return value.ToDatetime(datetime.UTC)
        return "AB"[value] if of.kind == "enum" else super().row(of, value)

    def record(self) -> tuple[bytes, Any]:
        payload = self.message(**self.value(self.root, False)).SerializeToString()
        return b"\0" + payload, self.row(self.root, self.message.FromString(payload))
