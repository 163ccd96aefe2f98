"""The console in a real browser. Skipped where Chromium or its driver is not installed."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

from support.access import AccessNode, Console
from support.browser import Browser, needs_chromium
from support.masked_site import PERSON, SECRET, TAGGED
from support.node import Node, Server, binary, free_ports, until
from support.web import RegistryNode, tool

pytestmark = needs_chromium

TOPICS = 1000
PAGES = ["", "topics", "groups", "brokers", "brokers/1", "brokers/1/loggers", "security", "transactions", "actors"]
PAGES += ["schemas", "mirrors", "undo", "security/roles", "security/permissions", "clients", "clients/orders-0000"]
MARKUP = "<img src=x onerror=\"document.title='caught'\"><script>document.title='caught'</script>&amp;"
# JSON that changes when it is parsed and printed, and a timestamp that a JavaScript number cannot hold.
EXACT = r'{"id":9007199254740993,"price":1.10,"a":1,"a":[],"2":"\u00e9,  {"}'
NANOSECONDS = 1_700_000_000_123_456_789
ROWS = "return [...document.querySelectorAll('.records tr:has(.piece)')].map((row) => row.innerText)"
# The node gets the next call of that name, but the page does not get its answer.
LOSE_AN_ANSWER = """
    const [name, fetch] = [arguments[0], window.fetch];
    window.fetch = async (url, options) => {
        const response = await fetch(url, options);
        if (!url.endsWith(name)) return response;
        window.fetch = fetch;
        throw new TypeError('Failed to fetch');
    }"""


def run(node: Node, command: str, given: str = "") -> str:
    done = tool(*command.split(), "--bootstrap-server", node.address, given=given)
    assert done.returncode == 0, done.stderr
    return done.stdout


def write(node: Node, topic: str, lines: str) -> None:
    """Writes to a topic, which is created if need be."""
    run(node, f"console-producer --topic {topic}", lines)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with Browser() as browser:
        yield browser


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node with many topics, a group, and texts that look like markup."""
    node = Node(str(tmp_path_factory.mktemp("console") / "data")).start()
    admin = AdminClient({"bootstrap.servers": node.address})
    any_time = {"message.timestamp.after.max.ms": str(2**63 - 1)}
    topics = [NewTopic(f"orders-{number:04}", 1, config=any_time) for number in range(TOPICS)]
    for future in admin.create_topics(topics, operation_timeout=120, request_timeout=120).values():
        future.result()
    producer = Producer({"bootstrap.servers": node.address})
    for number in range(120):
        producer.produce("orders-0000", f'{{"number": {number}}}', key=f"key-{number}")
    producer.produce("orders-0001", MARKUP, key=MARKUP, headers={MARKUP: MARKUP.encode()})
    producer.produce("orders-0001", b"x" * 100_000, key=b"\x00\xff")
    producer.produce("orders-0003", EXACT, key="123456  k", timestamp=NANOSECONDS)
    assert producer.flush(60) == 0
    consumer = Consumer({"bootstrap.servers": node.address, "group.id": MARKUP, "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders-0000"])
    read: list[Any] = []
    while len(read) < 100:
        read += consumer.consume(100 - len(read), 1)
    consumer.commit(asynchronous=False)
    consumer.close()
    yield node
    node.end()


@pytest.fixture(scope="module")
def console(node: Node) -> str:
    """The address of the console, which `vltava dev` prints behind its own."""
    assert node.process.stdout
    return str(node.process.stdout.readline()).split(": ")[1].strip()


@pytest.fixture
def page(console: str, browser: Browser) -> Browser:
    browser.url = console
    return browser


@pytest.mark.parametrize("path", PAGES)
def test_every_page_works_with_many_topics(page: Browser, path: str) -> None:
    page.open(path)
    assert page.driver.find_elements(By.CSS_SELECTOR, ".fault") == [], page.text()
    assert page.complaints() == []


def test_topics_are_found_and_sorted(page: Browser) -> None:
    page.open("topics")
    assert "of 1,000" in page.text()
    assert "__consumer_offsets" not in page.text()
    page.find("[data-search]").send_keys("orders-0999")
    page.shows("orders-0999")
    assert "orders-0001" not in page.text()
    page.find("[data-search]").send_keys(Keys.CONTROL + "a", Keys.BACKSPACE)
    page.shows("orders-0001")
    page.button("Topic").click()
    page.shows("orders-0999")
    page.find("input[type=checkbox]").click()
    page.shows("of 1,001")


def test_texts_of_users_are_never_markup(page: Browser) -> None:
    page.open("topics/orders-0001")
    page.shows(MARKUP)
    row = next(one for one in page.driver.find_elements(By.CSS_SELECTOR, "tbody tr") if MARKUP in one.text)
    row.find_element(By.CSS_SELECTOR, "button").click()
    assert page.text(".record").count(MARKUP) == 4
    page.open("groups")
    page.shows(MARKUP)
    page.open(f"groups/{quote(MARKUP, safe='')}")
    page.shows("orders-0000")
    assert MARKUP in page.text("h1")
    # No topic can have such a name, but an address can.
    page.open(f"topics/{quote(MARKUP, safe='')}")
    assert MARKUP in page.text("h1")
    assert page.driver.title != "caught"
    assert page.driver.find_elements(By.CSS_SELECTOR, "main img, main script") == []


def test_schemas_decode_records_and_are_compared_and_checked(browser: Browser, tmp_path: Path) -> None:
    node = RegistryNode(str(tmp_path / "data")).start()
    try:
        assert node.process.stdout
        browser.url = str(node.process.stdout.readline()).split(": ")[1].strip()
        fields: list[Any] = [{"name": "item", "type": "string", "doc": MARKUP}]
        for more in ([], [{"name": "note", "type": ["null", "string"], "default": None}]):
            schema = json.dumps({"type": "record", "name": "Order", "fields": fields + more})
            node.web.ok("POST", f"/subjects/{quote(MARKUP, safe='')}/versions", {"schema": schema})
        records = [{"value": {"item": "tea" * 1000, "note": None}}, {"value": {"item": MARKUP, "note": "hot"}}]
        node.web.ok("POST", "/topics/orders", {"value_schema": schema, "records": records}, "avro")

        # Errors of earlier tests do not count.
        browser.complaints()
        browser.open("topics/orders")
        browser.shows('{"item":"teatea')
        browser.button("1").click()
        browser.shows('"note": "hot"')
        browser.find("schema 2", By.LINK_TEXT).click()
        browser.shows("orders-value")
        browser.find(MARKUP, By.LINK_TEXT).click()
        browser.shows("Compatibility: BACKWARD")
        browser.shows('"name": "note"', ".diff")
        assert browser.text(".diff del") == "" and MARKUP in browser.text("h1")

        browser.find("New version", By.LINK_TEXT).click()
        browser.shows("Nothing is registered")
        browser.button("Check").click()
        browser.shows("There is no difference")
        browser.find("textarea").clear()
        browser.find("textarea").send_keys(schema.replace('"item"', '"article"'))
        browser.button("Check").click()
        browser.shows("not compatible")
        assert "article" in browser.text(".reasons") and '"item"' in browser.text(".diff del")
        assert browser.driver.title != "caught"
        assert browser.driver.find_elements(By.CSS_SELECTOR, "main img, main script") == []
        assert browser.complaints() == []
    finally:
        node.end()


def test_schemas_are_changed_and_records_are_found_by_a_field(tmp_path: Path, browser: Browser) -> None:
    node = RegistryNode(str(tmp_path / "data")).start()

    def confirm(button: str, in_dialog: str, **fields: str) -> None:
        browser.shows(button)
        browser.button(button).click()
        browser.fill(**fields)
        browser.button(in_dialog, "dialog").click()
        until("the dialog is closed", lambda: browser.text("dialog") == "")

    try:
        assert node.process.stdout
        browser.url = str(node.process.stdout.readline()).split(": ")[1].strip()
        schema = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]})
        browser.open("schemas")
        confirm("Register a schema", "Register", subject="orders-value", schema=schema)
        confirm("Compatibility: BACKWARD", "Save", value="FULL")
        browser.shows("Compatibility: FULL")
        records = [{"value": {"id": number}} for number in range(200)]
        node.web.ok("POST", "/topics/orders", {"value_schema_id": 1, "records": records}, "avro")
        browser.open("topics/orders")
        browser.find("[name=field]").send_keys("id")
        browser.find("[data-search]").send_keys("17", Keys.ENTER)
        browser.shows("1 record")
        browser.button("17").click()
        assert (browser.text(".json .name"), browser.text(".json .digits")) == ('"id":', "17")
        browser.find(".fold").send_keys(Keys.ENTER)
        assert browser.text(".json") == "{}"

        browser.open("schemas/orders-value/check")
        browser.find("textarea").clear()
        browser.find("textarea").send_keys(schema.replace("int", "string"))
        browser.button("Register").click()
        browser.shows("incompatible")
        node.web.ok("PUT", "/config/orders-value", {"compatibility": "NONE"})
        browser.button("Register").click()
        browser.shows("Version 2")
        confirm("Compatibility: NONE", "Save", value="Inherit all settings of this kind")
        browser.shows("Compatibility: FULL")
        confirm("Delete this version", "Delete")
        assert node.web.ok("GET", "/subjects/orders-value/versions") == [1]
        browser.shows("deleted")
        confirm("Delete the subject", "Delete")
        confirm("Delete the subject for good", "Delete for good")
        browser.shows("There are no schemas")
        assert node.web.ok("GET", "/subjects?deleted=true") == []
    finally:
        browser.driver.get("about:blank")
        node.end()


def test_records_are_searched_and_read_on(page: Browser) -> None:
    page.open("topics/orders-0000")
    page.shows("key-119")
    assert "key-60" not in page.text()
    page.button("Older").click()
    page.shows("key-60")
    page.find("[data-search]").send_keys('"NUMBER": 7}', Keys.ENTER)
    page.shows("1 record")
    assert "key-7" in page.text()
    page.open("topics/orders-0001")
    page.shows("00 ff")
    page.driver.find_elements(By.CSS_SELECTOR, "tbody button")[0].click()
    page.button("Show all").click()
    until("all of it is there", lambda: "x" * 100_000 in page.text(".record"))


def test_records_are_shown_as_they_are(page: Browser) -> None:
    page.open("topics/orders-0003")
    for text in (EXACT, "123456  k", str(NANOSECONDS)):
        page.shows(text)
    page.find("tbody button").click()
    lines = ['"id": 9007199254740993,', '"price": 1.10,', '"a": 1,', '"a": [],', r'"2": "\u00e9,  {"']
    page.shows("{\n  " + "\n  ".join(lines) + "\n}", ".record")


def test_a_value_that_the_list_cuts_is_saved_whole(page: Browser, tmp_path: Path) -> None:
    page.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(tmp_path)})
    page.open("topics/orders-0001")
    page.find("tbody button").click()
    page.find("(//button[.='save'])[2]", By.XPATH).click()
    # The browser adds an ending that suits the content.
    saved = tmp_path / "orders-0001-0-1-value.txt"
    until("it is saved", lambda: saved.exists() and saved.stat().st_size == 100_000)


def test_a_search_is_kept_in_the_address(page: Browser) -> None:
    page.open("topics/orders-0000")
    page.find("[data-search]").send_keys("key-77", Keys.ENTER)
    page.shows("1 record")
    page.driver.refresh()
    page.shows("1 record")
    assert "key-77" in page.text()


def test_a_dialog_ends_with_its_page(page: Browser) -> None:
    page.open("topics/orders-0000")
    page.button("Send a record").click()
    page.shows("Headers", "dialog")
    page.fill(headers="no sign")
    page.button("Send", "dialog").click()
    page.shows('has no "="', "dialog")
    page.driver.execute_script("location.hash = '#/groups'")
    until("the dialog is closed", lambda: page.text("dialog") == "")


def test_new_records_appear_by_themselves(node: Node, page: Browser) -> None:
    page.open("topics/orders-0002")
    page.find("input[type=checkbox]").click()
    page.button("Send a record").click()
    page.shows("Headers", "dialog")
    page.fill(key="k", value="sent by hand", headers="trace=42")
    page.button("Send", "dialog").click()
    page.shows("sent by hand")
    write(node, "orders-0002", "".join(f"click-{number}\n" for number in range(5000)))
    page.shows("click-4999")
    page.shows("some are left out")


def test_a_topic_is_made_changed_and_deleted(node: Node, page: Browser) -> None:
    page.open("topics")
    page.button("Create a topic").click()
    page.fill(topic="by hand")
    page.button("Create", "dialog").click()
    until("the name is refused", lambda: "invalid" in page.text("dialog").lower())
    page.fill(topic="by-hand", partitions="2", configs="retention.ms=1234567")
    page.button("Create", "dialog").click()
    page.shows("by-hand", "h1")
    page.open("topics/by-hand/settings")
    page.shows("1234567")
    page.driver.find_element(By.CSS_SELECTOR, "[aria-label='Change retention.ms']").click()
    page.fill(value="7654321")
    page.button("Save", "dialog").click()
    page.shows("7654321")
    page.button("Delete").click()
    page.shows("Type the name of the topic", "dialog")
    page.fill(topic="by-hand")
    page.button("Delete", "dialog").click()
    page.shows("Topics", "h1")
    admin = AdminClient({"bootstrap.servers": node.address})
    until("it is gone", lambda: "by-hand" not in admin.list_topics().topics)


def test_a_group_is_moved_to_the_offsets_of_its_preview(node: Node, page: Browser) -> None:
    page.open(f"groups/{quote(MARKUP, safe='')}")
    page.button("Reset offsets").click()
    page.fill(to="offset")
    page.button("Reset", "dialog").click()
    page.shows("not a whole number", "dialog")
    assert "orders-0000-0\t100\t17" in page.preview("Reset", at="17")
    page.submit("Reset")
    page.shows("103\nlag")

    write(node, "late", "a\nb\nc\n")
    run(node, "consumer-groups --reset-offsets --group late --topic late --to-earliest --execute")
    page.open("groups/late")
    page.button("Reset offsets").click()
    assert "skips up to 3 records" in page.preview("Reset", to="latest")
    write(node, "late", "d\ne\n")
    page.submit("Reset")
    page.shows("late\t0\t3\t5\t2")
    page.find("Events of this group", By.LINK_TEXT).click()
    page.shows("reset the offsets, forward")


def test_a_share_group_has_its_offsets_and_is_a_consumer_of_its_topic(node: Node, page: Browser) -> None:
    write(node, "jobs", "a\nb\nc\n")
    run(node, "share-groups --reset-offsets --group workers --topic jobs --to-earliest --execute")
    page.open("groups/workers")
    page.shows("Start offset")
    page.shows("jobs\t0\t0\t3")
    page.open("topics/jobs/consumers")
    page.shows("workers")


def test_a_dialog_does_not_delete_a_new_topic_of_the_same_name(node: Node, page: Browser) -> None:
    write(node, "again", "old\n")
    page.open("topics/again")
    page.button("Delete").click()
    page.fill(topic="again")
    run(node, "topics --delete --topic again")
    until("it is gone", lambda: "again" not in run(node, "topics --list"))
    write(node, "again", "new\n")
    page.button("Delete", "dialog").click()
    until("it is refused", lambda: page.text("dialog .fault"))
    assert "again" in run(node, "topics --list")


def test_a_change_whose_answer_is_lost_is_made_once(node: Node, page: Browser) -> None:
    write(node, "once", "first\n")
    page.open("topics/once")
    page.button("Send a record").click()
    page.fill(value="second")
    page.driver.execute_script(LOSE_AN_ANSWER, "message-send")
    page.button("Send", "dialog").click()
    page.shows("The change may have been made.", "dialog")
    page.submit("Send")
    page.shows("The record has offset 1", "body")
    assert run(node, "get-offsets --topic once") == "once:0:2\n"


QUICK_COMMITS, DESCRIBE_BILLING = "auto.commit.interval.ms=100", ("--describe", "--group", "billing")


def rows_of(browser: Browser) -> list[str]:
    """The key and the value of each listed record, with their formats and marks."""
    return [" ".join(row.split("\t", 3)[3].split()) for row in browser.driver.execute_script(ROWS)]


def test_records_are_sent_by_schema_marked_copied_and_deleted(tmp_path: Path, browser: Browser) -> None:
    node = RegistryNode(str(tmp_path / "data")).start()

    def submit(button: str, **fields: str) -> None:
        browser.button(button).click()
        until("the dialog is open", lambda: browser.text("dialog"))
        browser.fill(**fields)
        browser.screenshot(button.lower().replace(" ", "-"))
        browser.button(button.split()[0], "dialog").click()

    def newest_is(row: str) -> None:
        until(f"the newest record is {row}", lambda: rows_of(browser)[:1] == [row] and not browser.text("dialog"))

    try:
        assert node.process.stdout
        browser.url = str(node.process.stdout.readline()).split(": ")[1].strip()
        schema = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "item", "type": "string"}]})
        node.web.ok("POST", "/topics/orders", {"value_schema": schema, "records": [{"value": {"item": "tea"}}]}, "avro")
        browser.open("topics/orders")
        submit("Send a record", key="a", value='{"item": 1}')
        browser.shows("does not fit orders-value", "dialog")
        browser.screenshot("send-refused")
        browser.fill(value='{"item":"coffee"}')
        browser.button("Send", "dialog").click()
        newest_is('text a Avro {"item":"coffee"}')
        submit("Send a record", key="b", valueAs="Null: a tombstone")
        newest_is("text b tombstone null")
        submit("Send a record", valueAs="Text, without a schema", value='{"item":"milk"}')
        newest_is('null JSON {"item":"milk"}')

        producer = Producer({"bootstrap.servers": node.address, "transactional.id": "shop"})
        producer.init_transactions(60)
        producer.begin_transaction()
        browser.find("input[type=checkbox]").click()
        producer.list_topics("orders")
        producer.produce("orders", "cocoa", b"\xff")
        assert producer.flush(60) == 0
        newest_is("binary ff text undecided cocoa")
        producer.abort_transaction(60)
        newest_is("binary ff text aborted cocoa")
        browser.find("input[type=checkbox]").click()
        browser.button("4").click()
        browser.screenshot("records")
        submit("Send again")
        newest_is("binary ff text cocoa")
        browser.button("4").click()
        browser.button("1").click()
        submit("Send a tombstone")
        newest_is("text a tombstone null")

        submit("Empty", topic="order")
        browser.shows("This is not orders", "dialog")
        browser.fill(topic="orders")
        browser.button("Empty", "dialog").click()
        browser.shows("No records here")

        # The producers of this topic use a subject that is not named after it.
        node.web.create("archive")
        plain = Producer({"bootstrap.servers": node.address})
        plain.produce("archive", b"\0\0\0\0\1\6tea")
        assert plain.flush(60) == 0
        browser.open("topics/archive")
        submit("Send a record", value='{"item":"water"}')
        newest_is('null Avro {"item":"water"}')
    finally:
        browser.driver.get("about:blank")
        node.end()


def test_lag_names_missing_commits_and_deleted_records_and_is_plotted_at_once(tmp_path: Path, browser: Browser) -> None:
    node = RegistryNode(str(tmp_path / "data")).start()
    try:
        assert node.process.stdout
        browser.url = str(node.process.stdout.readline()).split(": ")[1].strip()
        node.web.create("orders", 3)
        client = {"bootstrap.servers": node.address}
        producer, consumer, admin = Producer(client), Consumer(client | {"group.id": "shop"}), AdminClient(client)
        for number in range(300):
            producer.produce("orders", "tea", partition=number % 3)
        assert producer.flush(60) == 0
        offsets = [TopicPartition("orders", 0, 100), TopicPartition("orders", 2, 10)]
        consumer.commit(offsets=offsets, asynchronous=False)
        consumer.close()
        for future in admin.delete_records([TopicPartition("orders", 2, 70)]).values():
            future.result()
        why = tool("why", "-b", node.address, "lag", "shop", "--seconds", "1")
        assert why.returncode == 1 and "130 records to read, in 2 of 3 partitions; 60 unread" in why.stdout
        assert "orders-1: nothing committed" in why.stdout and "orders-2: 60 are gone" in why.stdout

        console = Console(int(browser.url.rstrip("/").rsplit(":", 1)[1]))
        console.login = {"X-Console-Token": console.ask("session").body["token"]}

        def is_sampled() -> bool:
            points = console.ask("history", series="lag:shop").body["points"]
            return len(points) > 1 and points[-1][1] == 130

        until("the node has two samples", is_sampled)
        browser.complaints()
        # The page's own second sample would come after ten seconds.
        browser.open("groups/shop")
        until("the plot has a line", lambda: browser.driver.find_elements(By.CSS_SELECTOR, ".chart .line"), 8)
        for text in ("Lag 130 records", "130\nlag", "no commit in orders-1.", "deleted 60 records of orders-2 "):
            browser.shows(text)
        browser.screenshot("group")
        for path in ("groups", "topics/orders/consumers"):
            browser.open(path)
            browser.shows("130\t1 partition without a commit 60 deleted unread")
            browser.screenshot(path.replace("/", "-"))
        browser.open("")
        plotted = "[aria-label^='Records written'] .line, [aria-label^='Lag of all groups'] .line"
        until("both plots have lines", lambda: len(browser.driver.find_elements(By.CSS_SELECTOR, plotted)) == 2, 8)
        assert "1\ntopic\n3\npartitions" in browser.text()
        browser.screenshot("overview")
        assert browser.complaints() == []
    finally:
        browser.driver.get("about:blank")
        node.end()


def test_masked_fields_are_listed_and_a_masked_record_is_not_copied(tmp_path: Path, browser: Browser) -> None:
    with AccessNode(tmp_path) as node:
        admin = node.web("admin")
        admin.create("plain")
        admin.create("people", 1, {"masked.tags": "PII,PCI"})
        records = [{"key": None, "value": {"name": "person 0", "ssn": SECRET}}]
        admin.ok("POST", "/topics/people", {"value_schema": json.dumps(TAGGED), "records": records}, "avro")
        for topic in ("plain", "people"):
            node.acl("bob", "ALL", topic)
        browser.url = f"http://127.0.0.1:{node.console_port}"
        browser.open("topics/plain/masks")
        browser.log_in("bob", "bob")
        browser.shows("has no masked.tags")
        browser.complaints()
        browser.open("topics/people")
        browser.shows("masked")
        assert rows_of(browser) == ['null Avro masked {"name":"person 0","ssn":""}']
        browser.button("0").click()
        assert not browser.button("Send again").is_enabled()
        browser.screenshot("masked-record")
        browser.find("Masks", By.LINK_TEXT).click()
        browser.shows("value\tPII\tPerson.ssn")
        assert "The tag PCI masks nothing." in browser.text(".panel .bad")
        browser.screenshot("masks")
        browser.find("people-value", By.LINK_TEXT).click()
        browser.shows("confluent:tags")
        assert browser.complaints() == []
        browser.driver.get("about:blank")


def test_the_keyboard_is_enough(page: Browser) -> None:
    page.open("topics")
    page.press("/")
    page.press("orders-0000")
    page.shows("orders-0000")
    page.find("th button").send_keys(Keys.ENTER)
    assert page.find("th").get_attribute("aria-sort") == "descending"
    page.find("orders-0000", By.LINK_TEXT).send_keys(Keys.ENTER)
    page.shows("key-119")
    page.find("tbody button").send_keys(Keys.ENTER)
    assert page.find("tbody button").get_attribute("aria-expanded") == "true"
    page.button("Delete").send_keys(Keys.ENTER)
    page.shows("The page Undo can take this back for 6 h", "dialog")
    page.press(Keys.ESCAPE)
    until("the dialog is gone", lambda: page.driver.find_elements(By.CSS_SELECTOR, "dialog") == [])
    assert page.driver.switch_to.active_element.text == "Delete"


def test_a_mirror_is_paused_and_failed_over(tmp_path: Path, node: Node, browser: Browser) -> None:
    west = Node(str(tmp_path / "west")).start()
    try:
        assert west.process.stdout
        browser.url = str(west.process.stdout.readline()).split(": ")[1].strip()
        # Drops the errors of earlier tests.
        browser.complaints()
        settings = tmp_path / "east.properties"
        settings.write_text(f"bootstrap.servers={node.address}\n")
        for action in (["--create", "--mirror-config", str(settings)], ["--start", "--topics", "orders-0000"]):
            done = tool("cluster-mirrors", "--bootstrap-server", west.address, "--mirror", "east", *action)
            assert done.returncode == 0, done.stderr

        browser.open("mirrors")
        browser.shows("MIRRORING")
        for button, result in (("Pause", "PAUSED"), ("Fail over", "Failed over at offset")):
            browser.button(button).click()
            if button == "Fail over":
                browser.button(button, "dialog").click()
                browser.shows("The source still answers", "dialog")
                # Drops the refused call.
                browser.complaints()
                browser.fill(source="goes on taking writes")
            browser.button(button, "dialog").click()
            until("the dialog is closed", lambda: not browser.text("dialog"))
            browser.shows(result)
            assert ("the source" if button == "Pause" else "this cluster") in browser.text("tbody tr")
        assert browser.complaints() == []
    finally:
        browser.driver.get("about:blank")
        west.end()


def test_a_user_sees_only_resources_that_acls_allow(tmp_path: Path, browser: Browser) -> None:
    port, controller, console = free_ports(3)
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    settings: dict[str, Any] = {
        "process.roles": "broker,controller",
        "node.id": 1,
        "controller.quorum.voters": f"1@127.0.0.1:{controller}",
        "controller.listener.names": "CONTROLLER",
        "listeners": f"USERS://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}",
        "listener.security.protocol.map": "USERS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "USERS",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config": (
            f'{module} username="admin" password="a" user_admin="a" user_bob="b";'
        ),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
        "offsets.topic.replication.factor": 1,
        "console.listener": f"127.0.0.1:{console}",
    }
    node = Server(str(tmp_path / "node"), **settings).start(port)
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    admin = AdminClient(
        {"bootstrap.servers": f"127.0.0.1:{port}", "sasl.username": "admin", "sasl.password": "a", **login}
    )
    admin.create_topics([NewTopic("secret", 1)])["secret"].result()
    browser.url = f"http://127.0.0.1:{console}"

    try:
        browser.open("topics")
        browser.log_in("bob", "wrong")
        browser.shows("Authentication failed")
        browser.log_in("bob", "b")
        browser.shows("User:bob", "#top")
        browser.shows("no topics that you may see")
        browser.open("topics/secret")
        browser.shows("authorization failed")
        browser.open("actors")
        browser.shows("users who may describe the cluster")
        browser.button("Log out", "header").click()
        browser.shows("Password")
        browser.log_in("admin", "a")
        browser.shows("User:admin", "#top")
        browser.open("topics")
        browser.shows("secret")
    finally:
        node.end()


def test_tabs_have_their_own_sessions_and_a_logout_leaves_nothing_behind(tmp_path: Path, browser: Browser) -> None:
    driver = browser.driver
    with AccessNode(tmp_path) as node:
        node.web("admin").create("wages")
        assert node.console("admin").ask("message-send", topic="wages", value=SECRET).status == 200
        browser.url, first = f"http://127.0.0.1:{node.console_port}", driver.current_window_handle
        browser.open("topics/wages")
        browser.log_in("admin", "admin")
        browser.shows(SECRET)

        driver.switch_to.new_window("tab")
        browser.open("topics")
        browser.log_in("bob", "bob")
        browser.shows("no topics that you may see")
        browser.button("Log out", "header").click()
        browser.shows("Password")
        driver.close()
        driver.switch_to.window(first)
        browser.find("Partitions", By.LINK_TEXT).click()
        browser.shows("Topic id")
        driver.back()
        browser.shows(SECRET)

        # The browser keeps the page with the record, since the next one is another document.
        driver.get(f"{browser.url}/?again#/groups")
        browser.button("Log out", "header").click()
        browser.shows("Password")
        driver.back()
        browser.shows("Password")
        assert SECRET not in driver.page_source
        driver.get("about:blank")


def test_an_acl_that_can_never_match_is_refused(tmp_path: Path, browser: Browser) -> None:
    with AccessNode(tmp_path) as node:
        browser.url = f"http://127.0.0.1:{node.console_port}"
        browser.open("security")
        browser.log_in("admin", "admin")
        browser.button("Add an ACL").click()
        browser.fill(permission="Deny", principal="User:bob", host="localhost", name="wages")
        browser.button("Add", "dialog").click()
        browser.shows("can never match", "dialog")
        browser.submit("Add", host="127.0.0.1")
        browser.shows("User:bob\tDeny")
        browser.driver.get("about:blank")


def test_a_role_is_made_and_the_permissions_of_its_members_are_explained(tmp_path: Path, browser: Browser) -> None:
    def submit(button: str, in_dialog: str, **fields: str) -> None:
        browser.shows(button)
        browser.button(button).click()
        browser.fill(**fields)
        browser.button(in_dialog, "dialog").click()

    with AccessNode(tmp_path, **{"authorizer.groups.enable": "true"}) as node:
        node.acl("", "READ", "pay.secret", principal=f"Group:{MARKUP}", permission="DENY")
        browser.url = f"http://127.0.0.1:{node.console_port}"
        browser.open("security/roles")
        browser.log_in("admin", "admin")
        browser.shows("No ACL names a role")
        browser.complaints()
        submit("Assign a role", "Assign", role="reader", principal="Group:/staff")
        browser.shows("Group:/staff")
        browser.find("Role:reader", By.LINK_TEXT).click()
        submit("Add a preset", "Add", patternType="Prefixed", Topic="pay.")
        browser.shows("Topic pay. (prefix): Read, Describe", "dialog")
        browser.button("Add", "dialog").click()
        browser.shows("Describe", "[aria-label='ACLs of Role:reader']")
        browser.open("security/groups")
        assert MARKUP in browser.text() and "Role:reader" in browser.text()

        browser.open(f"security/permissions/User:ann?groups={quote(f'/staff,{MARKUP}')}")
        assert "Role:reader (through Group:/staff)" in browser.text()
        assert "Topic pay. (prefix)\tRead, Describe\tnone" in browser.text()
        assert "Topic pay.secret\tDescribe\tRead" in browser.text()
        browser.find("[name=resourceType]").send_keys("Topic")
        browser.find("[name=name]").send_keys("pay.in", Keys.ENTER)
        browser.shows("on Topic prefix pay. from *, through Role:reader of Group:/staff")

        browser.open("security/groups/%2Fstaff")
        submit("Remove", "Remove")
        browser.shows("There are none")
        browser.open("security/permissions/User:ann?groups=/staff")
        assert "No ACL applies" in browser.text()
        assert (browser.driver.title != "caught", browser.complaints()) == (True, [])
        browser.driver.get("about:blank")


def test_a_deleted_topic_returns_after_its_plan_was_shown(browser: Browser, tmp_path: Path) -> None:
    node = Node(str(tmp_path / "data"), "undo.window.ms=21600000").start()
    try:
        assert node.process.stdout
        browser.url = str(node.process.stdout.readline()).split(": ")[1].strip()
        assert tool("console-producer", "-b", node.address, "--topic", "orders", given="tea\ncoffee\n").returncode == 0
        browser.open("topics/orders")
        browser.button("Delete").click()
        browser.shows("can take this back for 6 h", "dialog")
        browser.fill(topic="orders")
        browser.button("Delete", "dialog").click()
        until("the plan can be made", lambda: tool("undo", "-b", node.address, "orders").returncode == 0)
        browser.open("undo")
        browser.shows("topic orders: deleted, with 2 records")
        browser.button("Undo").click()
        browser.button("Continue", "dialog").click()
        browser.shows("Create topic orders with its settings", "dialog")
        browser.screenshot("undo")
        assert "orders" not in tool("topics", "-b", node.address, "--list").stdout
        browser.button("Continue", "dialog").click()
        browser.shows("restored as orders")
        browser.open("topics/orders")
        browser.shows("coffee")
    finally:
        node.end()


def test_open_lists_follow_the_cluster_and_have_counts_units_and_samples(tmp_path: Path, browser: Browser) -> None:
    node = RegistryNode(str(tmp_path / "data"), "offsets.topic.num.partitions=1").start()
    with ExitStack() as stack:
        stack.callback(node.end)
        assert node.process.stdout
        browser.url = str(node.process.stdout.readline()).split(": ")[1].strip()
        assert tool("console-producer", "-b", node.address, "--topic", "people", given="a\nb\nc\n").returncode == 0
        node.web.ok("POST", "/subjects/people-value/versions", {"schema": json.dumps(PERSON)})
        reading = [
            "console-consumer",
            "-b",
            node.address,
            "--topic",
            "people",
            "--group",
            "billing",
            "--from-beginning",
        ]
        member = stack.enter_context(subprocess.Popen([binary(), *reading, "--command-property", QUICK_COMMITS]))
        stack.callback(member.kill)
        until("it commits", lambda: " 3 " in tool("consumer-groups", "-b", node.address, *DESCRIBE_BILLING).stdout)
        browser.open("groups")
        browser.shows("billing\tStable\t1\tpeople")
        browser.screenshot("groups")
        member.terminate()
        browser.shows("billing\tEmpty\t0")
        browser.open("topics")
        browser.shows("healthy\tdelete\t3\t")
        browser.screenshot("counts")
        browser.open("topics/people/settings")
        browser.shows("604800000 7 days")
        browser.shows("Up to 3 records · cleanup policy delete · retention 7 days")
        browser.screenshot("units")
        browser.open("topics/people/no-such-tab")
        browser.button("Send a record").click()
        browser.button("Fill in a sample", "dialog").click()
        until("it is filled in", lambda: '"ssn": ""' in browser.find("dialog [name=value]").get_property("value"))
        browser.screenshot("sample")
        browser.button("Send", "dialog").click()
        browser.shows("The record has offset 3", "body")
        setting = ("--alter", "--topic", "people", "--add-config", "iceberg.mode=schema")
        assert tool("configs", "-b", node.address, *setting).returncode == 0
        until("the table has the records", lambda: "fit no columns" in tool("tables", "-b", node.address).stdout)
        browser.open("tables")
        browser.shows("kafka.people\tpeople\tschema\t1\t4\t0\t3\t0")
        browser.shows("has 3 records that fit no columns")
        browser.screenshot("tables")
        browser.open("topics")
        node.kill()
        browser.shows("This is out of date")
        browser.driver.get("about:blank")
        browser.complaints()
