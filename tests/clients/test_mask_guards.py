"""A schema cannot silently change what readers of masked fields get, and a reader that waits is seen."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from support.masked_site import PERSON, TAGGED, MaskedSite, person
from support.node import until
from support.web import tool

NAME, SSN = PERSON["fields"]
IDENTITY = {"name": "identity", "type": ["null", {"type": "record", "name": "Identity", "fields": [SSN]}]}
PERSON_PROTO = 'message Person { string name = 1; string ssn = 2 [(confluent.field_meta).tags = "PII"]; }'
ORDER_PROTO = "message Order { string id = 1; string item = 2; }"
HEAD = 'syntax = "proto3"; import "confluent/meta.proto";'
ADULT = {"type": "integer", "minimum": 18, "confluent:tags": ["PII"]}
# The format, the first version, the one that is refused, and the field that the reason names.
CHANGES: dict[str, tuple[str, Any, Any, str]] = {
    "reveals": ("AVRO", TAGGED, PERSON | {"fields": [NAME, IDENTITY | {"default": None}]}, "Identity.ssn"),
    "empties": ("PROTOBUF", HEAD + ORDER_PROTO, HEAD + PERSON_PROTO + ORDER_PROTO, "item"),
    "breaks": (
        "JSON",
        {"type": "object"},
        {"type": "object", "properties": {"age": ADULT}, "required": ["age"]},
        "age",
    ),
}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MaskedSite]:
    with MaskedSite(tmp_path_factory.mktemp("guards") / "site", **{"undo.window.ms": 3_600_000}) as site:
        site.grant()
        yield site


@pytest.mark.parametrize("topic", CHANGES)
def test_a_version_that_changes_what_readers_get_needs_somebody_who_insists(site: MaskedSite, topic: str) -> None:
    kind, first, second, field = CHANGES[topic]
    site.run("topics", "--create", "--topic", topic, "--config", "masked.tags=PII")
    site.add_schema(f"{topic}-value", first, kind)
    site.web_as("admin").ok("PUT", f"/config/{topic}-value", {"compatibility": "NONE"})
    path = f"/subjects/{topic}-value/versions"
    body = {"schema": second if isinstance(second, str) else json.dumps(second), "schemaType": kind}
    refused = site.web_as("ann").call("POST", path, body)
    assert refused.status == 409 and field in str(refused.body), refused
    assert site.web_as("bob").call("POST", f"{path}?acceptMaskChanges=true", body).status in (403, 409)
    site.web_as("ann").ok("POST", f"{path}?acceptMaskChanges=true", body)
    listed = tool("schemas", "masks", topic, "--registry", f"http://admin:admin@127.0.0.1:{site.web.port}")
    assert listed.returncode == 1 and field in listed.stdout + listed.stderr, listed


def test_a_reader_waits_at_an_imported_renaming_until_it_is_accepted(site: MaskedSite) -> None:
    first = site.masked("renamed")
    admin = site.web_as("admin")
    admin.ok("PUT", "/mode/renamed-value?force=true", {"mode": "IMPORT"})
    text = json.dumps(PERSON | {"fields": [NAME, {"name": "number", "type": "string"}]})
    admin.ok("POST", "/subjects/renamed-value/versions", {"schema": text, "id": first + 50})
    site.put("renamed", [person(first + 50, 0)])

    def is_held() -> bool:
        site.fetch_as("bob", "renamed", 0)
        return "may reveal a masked field" in tool("cluster", "status", "-b", site.address).stdout

    until("the status says why the reader waits", is_held)
    registry = ("--registry", f"http://ann:ann@127.0.0.1:{site.web.port}")
    done = tool("schemas", "register", "renamed-value", "-", "--accept-mask-changes", *registry, given=text)
    assert done.returncode == 0, done
    until("the record is served", lambda: person(first + 50, 0) in site.batches_as("bob", "renamed", 0))


def test_an_export_fails_if_its_user_may_not_read_a_subject(site: MaskedSite) -> None:
    site.add_schema("unseen-value", TAGGED)
    site.run("acls", "--add", "--deny-principal", "User:bob", "--operation", "All", "--topic", "/subjects/unseen-value")
    export = ("schemas", "export", "--registry", f"http://bob:bob@127.0.0.1:{site.web.port}")
    until("the export is refused", lambda: "nothing is exported" in tool(*export).stderr)
    forced = tool(*export, "--force")
    assert forced.returncode == 0 and "unseen-value" not in forced.stdout, forced


def test_the_tags_of_a_deleted_topic_that_can_return_are_guarded(site: MaskedSite) -> None:
    site.masked("returns")
    site.run("topics", "--delete", "--topic", "returns")
    until("the topic is gone", lambda: not site.topic("returns").state())
    bob = site.web_as("bob")
    bob.ok("DELETE", "/subjects/returns-value/versions/1")
    assert bob.call("DELETE", "/subjects/returns-value/versions/1?permanent=true").status == 403


def test_a_later_mask_must_cover_the_records_that_an_undo_has_restored(site: MaskedSite) -> None:
    site.run("topics", "--create", "--topic", "late", "--replica-assignment", "1")
    site.topic("late").until_led_by(1)
    site.put("late", [b"secret"])
    site.topic("late").delete_records(1)
    site.run("undo", "late", "--execute")

    mask = ["configs", "--alter", "--bootstrap-server", site.address, "--add-config"]
    refused = tool(*mask, "masked.tags=PII", "--topic", "late")
    assert refused.returncode == 1 and "'late-restored'" in refused.stdout + refused.stderr, refused
    assert tool(*mask, "masked.tags=PII,masked.except=none", "--topic", "late-restored").returncode == 0
    assert tool(*mask, "masked.tags=PII", "--topic", "late").returncode == 0


def test_a_reader_that_waits_for_a_schema_shows_in_the_status(site: MaskedSite) -> None:
    site.masked("strayed")
    highest = site.add_schema("strayed-value", TAGGED | {"doc": "This version gets a new id."})
    site.put("strayed", [person(highest, 0), person(highest + 5, 1)])

    def is_told() -> bool:
        site.fetch_as("bob", "strayed", 1)
        status = tool("cluster", "status", "-b", site.address).stdout
        return "strayed-0" in status and "offset 1" in status

    until("the status names the partition and the offset", is_told)
