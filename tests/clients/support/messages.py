"""Requests of every API as dictionaries, for tests that need more than a client offers.

The schemas are those of `src/protocol/wire`. A field that a request leaves out has its default.
"""

import re
import socket
import struct
from contextlib import suppress
from functools import cache
from typing import Any, NamedTuple

from support import TOP

WIRE = TOP / "src" / "protocol" / "wire"
LAST = 2**15 - 1

NUMBERS = {"bool": "?", "i8": "b", "i16": "h", "u16": "H", "i32": "i", "i64": "q", "f64": "d"}
WORDS: dict[str, Any] = {
    "true": True,
    "false": False,
    "None": None,
    "Some(String::new())": "",
    "i32::MIN": -(2**31),
    "i32::MAX": 2**31 - 1,
}
WORDS |= {"Some(Vec::new())": [], "Some(Bytes::new())": b"", "i64::MAX": 2**63 - 1}

FIELD = re.compile(
    r"^ +(?:@(\d+) )?(?:\[([\d.=]+)(?:, ignorable)?\] )?"
    r"(?:r#)?(\w+): ([^=\n]+?)(?: \[null (\d+)\.\.\])?(?: = (.+?))?;$",
    re.MULTILINE,
)
STRUCT = re.compile(
    r"^    (\w+) (?:\((\d+)\.\.=(\d+)(?:, flexible (\d+))?\) )?\{\n(.*?)^    \}", re.MULTILINE | re.DOTALL
)

Fields = dict[str, Any]


class Field(NamedTuple):
    name: str
    type: str
    default: Any
    first: int
    last: int
    tag: int | None
    null_from: int


class Struct(NamedTuple):
    fields: list[Field]
    first: int
    last: int
    flexible: int


class Api(NamedTuple):
    key: int
    flexible: int
    request: Struct
    response: Struct
    structs: dict[str, Struct]


def versions(text: str | None) -> tuple[int, int]:
    """The first and the last version of `4..=14`, `13..`, `2` or nothing."""
    if not text:
        return 0, LAST
    first, dots, last = text.partition("..")
    return int(first), int(last.removeprefix("=") or LAST) if dots else int(first)


@cache
def strip(type_: str) -> tuple[bool, str]:
    """`Option<X>` as true and X, anything else as false and itself."""
    found = re.fullmatch(r"Option<(.+)>", type_)
    return (True, found[1]) if found else (False, type_)


@cache
def item_of(type_: str) -> str | None:
    """The X of `Vec<X>`."""
    found = re.fullmatch(r"Vec<(.+)>", type_) or re.fullmatch(r"SmallVec<\[(.+); 1\]>", type_)
    return found[1] if found else None


def default_of(type_: str, said: str | None) -> Any:
    if said is not None:
        return WORDS[said] if said in WORDS else int(said)
    if strip(type_)[0]:
        return None
    empty = {"String": "", "Text": "", "Bytes": b"", "Uuid": bytes(16)}
    return [] if item_of(type_) else empty.get(type_, 0 if type_ in NUMBERS else {})


def field_of(found: re.Match[str]) -> Field:
    tag, present, name, type_, null_from, default = found.groups()
    first, last = versions(present)
    return Field(name, type_, default_of(type_, default), first, last, int(tag) if tag else None, int(null_from or 0))


@cache
def api(name: str) -> Api:
    """An API by its name in `src/protocol/wire/api_key.rs`."""
    row = re.search(rf"^    {name} = (\d+), .*?;", (WIRE / "api_key.rs").read_text(), re.MULTILINE)
    assert row, name
    flexible = re.search(r"flexible (\d+)", row[0])
    file = re.sub(r"(?<!^)(?=[A-Z])", "_", name).lower()
    text = re.sub(r"^ *//.*\n", "", (WIRE / "messages" / f"{file}.rs").read_text(), flags=re.MULTILINE)
    structs = {}
    for found in STRUCT.finditer(text):
        first, last, from_ = (int(number) if number else LAST for number in found.groups()[1:4])
        structs[found[1]] = Struct([field_of(one) for one in FIELD.finditer(found[5])], first, last, from_)
    request, response = structs[f"{name}Request"], structs[f"{name}Response"]
    return Api(int(row[1]), int(flexible[1]) if flexible else LAST, request, response, structs)


class Codec:
    """Values of one version of an API."""

    def __init__(self, api: Api, version: int) -> None:
        self.structs, self.version, self.flexible = api.structs, version, version >= api.flexible

    def length(self, count: int | None, format_: str) -> bytes:
        if not self.flexible:
            return struct.pack(format_, -1 if count is None else count)
        return varint(0 if count is None else count + 1)

    def write(self, type_: str, value: Any) -> bytes:
        is_optional, type_ = strip(type_)
        if item := item_of(type_):
            items = b"".join(self.write(item, one) for one in value or ())
            return self.length(None if value is None else len(value), ">i") + items
        if type_ in ("String", "Text", "Bytes"):
            data = value.encode() if isinstance(value, str) else value
            format_ = ">i" if type_ == "Bytes" else ">h"
            return self.length(None if data is None else len(data), format_) + (data or b"")
        if type_ == "Uuid":
            return bytes(value)
        if type_ in NUMBERS:
            return struct.pack(">" + NUMBERS[type_], value)
        if is_optional:
            return b"\xff" if value is None else b"\x01" + self.write_struct(type_, value)
        return self.write_struct(type_, value)

    def write_struct(self, name: str, value: Fields) -> bytes:
        fields = [field for field in self.structs[name].fields if field.first <= self.version <= field.last]
        unknown = set(value) - {field.name for field in fields}
        assert not unknown, f"{name} has no {unknown} in version {self.version}"
        early = {field.name for field in fields if self.version < field.null_from and value.get(field.name, "") is None}
        assert not early, f"{name} has no null {early} in version {self.version}"
        plain = [field for field in fields if field.tag is None]
        data = b"".join(self.write(field.type, value.get(field.name, field.default)) for field in plain)
        if not self.flexible:
            return data
        tagged = [field for field in fields if field.tag is not None and field.name in value]
        data += varint(len(tagged))
        for field in tagged:
            content = self.write(field.type, value[field.name])
            data += varint(field.tag or 0) + varint(len(content)) + content
        return data

    def read(self, type_: str, reader: "Reader") -> Any:
        is_optional, type_ = strip(type_)
        if item := item_of(type_):
            count = reader.length(self.flexible, ">i")
            return None if count is None else [self.read(item, reader) for _ in range(count)]
        if type_ in ("String", "Text", "Bytes"):
            size = reader.length(self.flexible, ">i" if type_ == "Bytes" else ">h")
            data = None if size is None else reader.take(size)
            return data.decode() if data is not None and type_ != "Bytes" else data
        if type_ == "Uuid":
            return reader.take(16)
        if type_ in NUMBERS:
            return reader.number(">" + NUMBERS[type_])
        is_null = is_optional and reader.number(">b") < 0
        return None if is_null else self.read_struct(type_, reader)

    def read_struct(self, name: str, reader: "Reader") -> Fields:
        fields = [field for field in self.structs[name].fields if field.first <= self.version <= field.last]
        value = {field.name: self.read(field.type, reader) for field in fields if field.tag is None}
        tagged = {field.tag: field for field in fields if field.tag is not None}
        for _ in range(reader.varint() if self.flexible else 0):
            tag, content = reader.varint(), reader.take(reader.varint())
            if tag in tagged:
                value[tagged[tag].name] = self.read(tagged[tag].type, Reader(content))
        return value


class Reader:
    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, size: int) -> bytes:
        assert self.at + size <= len(self.data), "the response is too short"
        self.at += size
        return self.data[self.at - size : self.at]

    def number(self, format_: str) -> Any:
        return struct.unpack(format_, self.take(struct.calcsize(format_)))[0]

    def varint(self) -> int:
        value, shift = 0, 0
        while (byte := self.take(1)[0]) >= 128:
            value, shift = value | (byte & 127) << shift, shift + 7
        return value | byte << shift

    def length(self, flexible: bool, format_: str) -> int | None:
        size: int = self.varint() - 1 if flexible else self.number(format_)
        return None if size < 0 else size


def varint(value: int) -> bytes:
    data = b""
    while value >= 128:
        data, value = data + bytes([value & 127 | 128]), value >> 7
    return data + bytes([value])


def encode(name: str, version: int, fields: Fields) -> bytes:
    """A request with its header, without the length."""
    it = api(name)
    assert it.request.first <= version <= it.request.last, f"{name} has no version {version}"
    header = struct.pack(">hhih", it.key, version, 1, -1) + (b"\0" if version >= it.flexible else b"")
    return header + Codec(it, version).write_struct(f"{name}Request", fields)


def oldest(name: str, fields: Fields) -> int:
    """The first version that has these fields."""
    for version in range(api(name).request.first, api(name).request.last):
        with suppress(AssertionError):
            encode(name, version, fields)
            return version
    return api(name).request.last


class Connection:
    """A connection that sends one request after the other."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=20)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def login(self, user: str, password: str) -> None:
        assert self.ask("SaslHandshake", 1, {"mechanism": "PLAIN"})["error_code"] == 0
        told = self.ask("SaslAuthenticate", 2, {"auth_bytes": f"\0{user}\0{password}".encode()})
        assert told["error_code"] == 0, told

    def ask(self, name: str, version: int, fields: Fields) -> Fields:
        """The response; EOFError if the node closes the connection instead."""
        self.send(name, version, fields)
        return self.receive(name, version)

    def send(self, name: str, version: int, fields: Fields) -> None:
        request = encode(name, version, fields)
        self.socket.sendall(struct.pack(">i", len(request)) + request)

    def receive(self, name: str, version: int) -> Fields:
        reader = Reader(self.take(struct.unpack(">i", self.take(4))[0]))
        reader.take(4)
        if version >= api(name).flexible and name != "ApiVersions":
            assert reader.varint() == 0
        return Codec(api(name), version).read_struct(f"{name}Response", reader)

    def take(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            more = self.socket.recv(size - len(data))
            if not more:
                raise EOFError("the node has closed the connection")
            data += more
        return data

    def close(self) -> None:
        self.socket.close()
