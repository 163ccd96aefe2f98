"""A masked topic in another cluster: its copy neither shows a tagged field nor loses another."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.masked_site import PERSON, SECRET, TAGGED, MaskedSite, person
from support.node import until
from support.tiered_cluster import EARLIEST_LOCAL, LATEST, TIERED
from support.topic_kinds import Refused

REPLICA_NOT_AVAILABLE = 9
Sites = tuple[MaskedSite, MaskedSite]


@pytest.fixture
def sites(tmp_path: Path) -> Iterator[Sites]:
    with MaskedSite(tmp_path / "east") as east, MaskedSite(tmp_path / "west") as west:
        east.grant()
        west.grant()
        yield east, west


def test_readers_of_a_mirror_wait_until_an_id_is_proved(sites: Sites, tmp_path: Path) -> None:
    east, west = sites
    strategy = "--config=confluent.value.subject.name.strategy=TopicRecordNameStrategy"
    east.run("topics", "--create", "--topic=events", "--config=masked.tags=PII", strategy)
    east.add_schema("events-Person", TAGGED)
    first = east.masked("people")
    # No round but the first: only waiting readers make the broker ask again.
    west.link("east", east, "mirror.schemas.enable=true", "mirror.sync.interval.ms=600000")
    until("the schemas have arrived", lambda: "people-value" in west.web_as("admin").call("GET", "/subjects").body)
    west.mirror("east", "--start", "--topics", "events,people")
    east.put("events", [person(first, 0)])
    assert person(first, 0, "") in west.batches_as("bob", "events", 1)

    second = east.add_schema("people-value", TAGGED | {"doc": "second"})
    east.put("people", [person(second, 0), person(9999, 1)])
    received = west.batches_as("bob", "people", 2)
    assert person(second, 0, "") in received and SECRET.encode() not in received

    # An import takes the source's next id for another schema.
    third, web = second + 1, west.web_as("admin")
    web.ok("PUT", "/mode/people-value?force=true", {"mode": "IMPORT"})
    other = json.dumps(PERSON | {"fields": PERSON["fields"][::-1]})
    web.ok("POST", "/subjects/people-value/versions", {"schema": other, "id": third})
    web.ok("DELETE", "/mode/people-value")
    assert east.add_schema("people-value", PERSON) == third
    east.put("people", [person(third, 2)])
    west.topic("people").until_offset(LATEST, 3)
    assert west.fetch_as("bob", "people", 2)["error_code"] == REPLICA_NOT_AVAILABLE
    until("the conflict is listed", lambda: west.web_as("bob").ok("GET", "/masks/people")["problems"])
    west.mirror("east", "--stop", "--now", "--no-fence")
    west.mirror("east", "--delete")
    assert west.fetch_as("bob", "people", 2)["error_code"] == REPLICA_NOT_AVAILABLE
    assert west.add_schema("later-value", '"long"') >= 100_000_000, "the source may have used the next ids"
    west.put("people", [person(third, 3, "its own")])
    assert b"its own" in west.fetch_as("bob", "people", 3)["records"]

    # A restored topic is not a mirror, so no broker would hold the record with the conflicting id back.
    backup = west.run("backup", "--to", place := str(tmp_path / "backup"), "--topics", "people")
    west.run("topics", "--delete", "--topic", "people")
    conflict = f"which has the id {third} in the mirrored cluster"
    with pytest.raises(Refused, match=conflict):
        west.run("restore", "--from", place, "--topics", "people")
    assert "a restore needs --trust-schemas" in backup
    # In a backup of an earlier release, only the saved registry has the conflict.
    manifest = next(Path(place).glob("backups/*.json"))
    manifest.write_text(json.dumps(json.loads(manifest.read_text()) | {"schemas": {}}))
    with pytest.raises(Refused, match=conflict):
        west.run("restore", "--from", place, "--topics", "people")


def test_a_stop_waits_for_consent_although_no_fetcher_has_seen_a_masked_record(sites: Sites) -> None:
    east, west = sites
    east.masked("people")
    login = [f"{key}={value}" for key, value in east.properties("bob").items()]
    login.append(consent := "mirror.accept.masked.records=true")
    west.add_schema("people-value", TAGGED)
    west.link("east", east, f"bootstrap.servers={east.user_address}", "mirror.sync.interval.ms=600000", *login)
    west.mirror("east", "--start", "--topics", "people")
    west.mirror("east", "--alter", "--delete-config", "mirror.accept.masked.records")
    until("the consent is gone", lambda: 'records":"true' not in west.mirror("east", "--describe", "--json"))
    until("the mirror waits", lambda: "a failover would lose them" in west.mirror("east", "--describe"))
    with pytest.raises(Refused, match="not all topics are writable"):
        west.mirror("east", "--stop", "--timeout", "1")
    until("the reason is shown", lambda: "set mirror.accept.masked.records=true" in west.mirror("east", "--describe"))
    (more := west.directory / "more").write_text(consent)
    west.mirror("east", "--alter", "--mirror-config", str(more))
    west.mirror("east", "--stop", "--no-fence")


def test_a_restore_needs_the_tags(sites: Sites, tmp_path: Path) -> None:
    east, west = sites
    first = east.add_schema("people-value", PERSON)
    west.add_schema("people-value", PERSON)
    east.masked("people", settings=TIERED)
    east.put("people", [person(first, number) for number in range(6)])
    east.topic("people").until_offset(EARLIEST_LOCAL, 4)
    east.run("backup", "--to", place := str(tmp_path / "backup"), "--topics", "people")
    with pytest.raises(Refused, match="would lack version 2 of 'people-value'"):
        west.run("restore", "--from", place)
    # The backup has the schemas. Without masks, their ids would still stand for other schemas there.
    manifest = next(Path(place).glob("backups/*.json"))
    manifest.with_stem("plain").write_text(manifest.read_text().replace('"masked.tags": "PII"', '"masked.tags": ""'))
    Path(place, "backups.json").write_text('["plain"]')
    with pytest.raises(Refused, match="might decode the records wrongly"):
        west.run("restore", "--from", place)
    Path(place, "backups.json").write_text(f'["{manifest.stem}"]')
    west.add_schema("people-value", TAGGED)
    west.run("restore", "--from", place, "--topics", "people")
    west.check_masked("people", 6)

    west.run("topics", "--delete", "--topic", "people")
    tiered = ("restore", "--from-tiered", str(east.servers[1].file), "--encryption-key", "none")
    with pytest.raises(Refused, match="name their tags by --masked-tags"):
        west.run(*tiered)
    with pytest.raises(Refused, match="give --masked-except"):
        west.run(*tiered, "--masked-tags", "PII")
    west.run(*tiered, "--masked-tags", "PII", "--masked-except", "value.*,header.*")
    settings = west.run("configs", "--describe", "--topic", "people")
    assert "masked.tags=PII" in settings and "masked.except=value.*,header.*" in settings
