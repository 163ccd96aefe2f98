"""The console finds what it shows, and does what its dialogs say, in a real browser. All tests share one node."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Self

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from selenium.webdriver import ActionChains
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

from support.access import AccessNode, Console, logs_in
from support.browser import PHONE, Browser, needs_chromium
from support.dead_letters import write_letter
from support.history import Operator
from support.node import NEVER, SYNC, until

pytestmark = needs_chromium

SETTINGS: dict[str, Any] = {
    SYNC: NEVER,
    "undo.window.ms": 21_600_000,
    **{f"transaction.state.log.{key}": 1 for key in ("replication.factor", "min.isr", "num.partitions")},
}
FOR_EVER = {"retention.ms": "-1"}
QUEUE = {"errors.deadletterqueue.group.enable": "true"}
# 2026-01-31 at 12:00 in UTC.
NOON_MS, HOUR_MS = 1_769_860_800_000, 3_600_000
VALUES = "return [...document.querySelectorAll('.records .preview.value')].map((value) => value.innerText)"
# The calls of that name wait, as on a slow network, until `release()`. `held` has their headers.
HOLD_CALLS = """
    const [name, fetch] = [arguments[0], window.fetch];
    const released = new Promise((resolve) => (window.release = resolve));
    window.held = [];
    window.fetch = async (url, options) => {
        if (url.endsWith(`/${name}`)) {
            held.push(options.headers);
            await released;
        }
        return fetch(url, options);
    }"""


class Site(AccessNode):
    """The node, with clients that may do everything."""

    def __enter__(self) -> Self:
        super().__enter__()
        self.client = {"bootstrap.servers": f"127.0.0.1:{self.ports[3]}"}
        self.tools = Operator(self.client["bootstrap.servers"])
        self.admin = self.web("admin")
        return self

    def write(self, topic: str, *values: str) -> None:
        """Creates a topic with these records."""
        self.admin.create(topic)
        with self.producer(topic) as producer:
            for value in values:
                producer.produce(topic, value)

    @contextmanager
    def producer(self, topic: str) -> Iterator[Producer]:
        producer = Producer(self.client)
        # Otherwise the producer may look for the topic only after a second.
        producer.list_topics(topic, 60)
        yield producer
        assert producer.flush(60) == 0

    def commit(self, group: str, topic: str, offset: int) -> None:
        """Commits as a consumer that uses `assign()` does."""
        with closing(Consumer(self.client | {"group.id": group})) as consumer:
            consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)

    def add_user(self, user: str, password: str) -> None:
        credentials = {"user": user, "mechanism": "SCRAM-SHA-256", "password": password}
        self.console("admin").ok("POST", "/api/user-set", credentials)
        until("the password works", lambda: logs_in(self, user, password))


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Site(tmp_path_factory.mktemp("changes"), **SETTINGS) as site:
        yield site


@pytest.fixture(scope="module")
def page(site: Site) -> Iterator[Browser]:
    """A browser in which admin has logged in."""
    with Browser() as browser:
        browser.url = f"http://127.0.0.1:{site.console_port}"
        enter(browser, "quotas", "admin")
        yield browser


def enter(page: Browser, path: str, user: str) -> None:
    page.open(path)
    page.log_in(user, user)
    page.shows(f"User:{user}", "#top")
    page.settled()


@contextmanager
def other_tab(page: Browser) -> Iterator[None]:
    """A tab has its own session, size and time zone."""
    first = page.driver.current_window_handle
    page.driver.switch_to.new_window("tab")
    try:
        yield
    finally:
        page.driver.close()
        page.driver.switch_to.window(first)


def click(page: Browser, label: str) -> None:
    """Clicks the button of a table's row, once that is there."""
    selector = f"[aria-label='{label}']"
    until(f"the page has the button {label!r}", lambda: page.driver.find_elements(By.CSS_SELECTOR, selector))
    page.find(selector).click()


def refusal(page: Browser, button: str, **fields: str) -> str:
    """Fills in the open dialog and clicks its button. Returns why that is refused, and cancels the dialog."""
    page.fill(**fields)
    page.button(button, "dialog").click()
    until("it is refused", lambda: page.text("dialog .fault"))
    reason = page.text("dialog .fault")
    page.button("Cancel", "dialog").click()
    until("the dialog is gone", lambda: not page.driver.find_elements(By.CSS_SELECTOR, "dialog"))
    return reason


def values(page: Browser) -> list[str]:
    page.settled()
    return list(page.driver.execute_script(VALUES))


def search(page: Browser, topic: str, text: str, field: str = "") -> list[str]:
    page.go(f"topics/{topic}")
    page.settled()
    for selector, typed in ("[name=field]", field), ("[data-search]", text):
        page.find(selector).clear()
        page.find(selector).send_keys(typed)
    page.button("Search").click()
    return values(page)


def avro(**types: Any) -> str:
    fields = [{"name": name, "type": kind} for name, kind in types.items()]
    return json.dumps({"type": "record", "name": "Order", "fields": fields})


def test_a_search_finds_what_the_list_shows(site: Site, page: Browser) -> None:
    schema = avro(id="long", state={"type": "enum", "name": "State", "symbols": ["OPEN", "SHIPPED"]})
    records = [{"value": {"id": 4711, "state": "OPEN"}}, {"value": {"id": 12, "state": "SHIPPED"}}]
    site.admin.ok("POST", "/topics/avro", {"value_schema": schema, "records": records}, "avro")
    schema = 'syntax = "proto3"; message Order { int32 order_id = 1; }'
    records = [{"value": {"order_id": number}} for number in (7, 8)]
    site.admin.ok("POST", "/topics/proto", {"value_schema": schema, "records": records}, "protobuf")
    site.write("cities", r'{"city":"Z\u00fcrich"}', '{"city":"Bern"}')

    assert search(page, "avro", "4711") == ['{"id":4711,"state":"OPEN"}']
    assert search(page, "avro", "shipped") == ['{"id":12,"state":"SHIPPED"}']
    assert search(page, "cities", "Zürich") == [r'{"city":"Z\u00fcrich"}']
    assert search(page, "proto", "7", field="order_id") == ['{"orderId":7}']


def test_a_link_with_a_time_shows_the_same_records_in_another_zone(site: Site, page: Browser) -> None:
    site.admin.create("hours", 1, FOR_EVER)
    with site.producer("hours") as producer:
        for hour in range(-12, 3):
            producer.produce("hours", f"{12 + hour} UTC", timestamp=NOON_MS + hour * HOUR_MS)

    # The second link is the one that the page itself has made of the time in its field.
    path = "topics/hours?from=time&time=2026-01-31T13:00"
    for zone, local in ("Europe/Prague", "13:00"), ("America/New_York", "07:00"):
        with other_tab(page):
            page.driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": zone})
            enter(page, path, "admin")
            assert values(page) == ["12 UTC", "13 UTC", "14 UTC"]
            assert page.find("[aria-label=Time]").get_property("value") == f"2026-01-31T{local}"
            path = page.driver.current_url.split("#/")[1]


def test_the_notice_after_older_leads_to_the_missing_records(site: Site, page: Browser) -> None:
    site.admin.create("uneven", 2, FOR_EVER)
    with site.producer("uneven") as producer:
        producer.produce("uneven", "quiet", partition=0, timestamp=NOON_MS - HOUR_MS)
        for number in range(60):
            producer.produce("uneven", f"busy {number}", partition=1, timestamp=NOON_MS - 60 + number)

    page.open("topics/uneven?from=time&time=2026-01-31T12:00Z")
    page.button("Older").click()
    listed = values(page)
    assert listed[0] == "quiet" and "busy 0" not in listed
    assert page.text(".gap").strip().endswith('"Older" shows them.')
    page.button("Older").click()
    assert values(page) + listed[1:] == [f"busy {number}" for number in range(60)]


def test_an_export_is_written_back_by_the_console_producer(site: Site, page: Browser, tmp_path: Path) -> None:
    records = [{"value": {"id": 7}}]
    site.admin.ok("POST", "/topics/exported", {"value_schema": avro(id="int"), "records": records}, "avro")
    with site.producer("exported") as producer:
        producer.produce("exported", "tea", b"\xff", headers=[("trace", b"42"), ("raw", b"\xfe"), ("none", None)])
        producer.produce("exported", None, "gone")

    page.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(tmp_path)})
    page.open("topics/exported?from=oldest")
    page.button("Export this list").click()
    file = tmp_path / "exported.jsonl"
    until("the file is saved", lambda: file.exists() and file.stat().st_size)
    site.admin.create("imported")
    registry = f"schema.registry.url=http://admin:admin@127.0.0.1:{site.registry_port}"
    site.tools.run(f"console-producer --topic imported --json --reader-property {registry}", file.read_text())

    def stored(topic: str) -> list[Any]:
        listed = site.console("admin").ok("POST", "/api/messages", {"topic": topic, "from": "oldest"})["records"]
        return [(record["key"], record["value"], record["headers"]) for record in listed]

    assert len(stored("exported")) == 3 and stored("imported") == stored("exported")


def test_a_finger_can_open_a_record_on_a_phone(site: Site, page: Browser) -> None:
    site.write("phone", "tea", "coffee")
    with other_tab(page):
        page.resize(PHONE)
        page.open("topics/phone")
        page.log_in("admin", "admin")
        size = page.button("0").size
        assert min(size["width"], size["height"]) >= 44
        page.button("0").click()
        page.shows("tea", ".record")


def test_a_group_that_has_never_committed_has_its_lag_in_the_list(site: Site, page: Browser) -> None:
    site.write("unread", "a", "b", "c")
    settings = {"group.id": "newcomers", "enable.auto.commit": "false", "auto.offset.reset": "earliest"}
    with closing(Consumer(site.client | settings)) as consumer, other_tab(page):
        consumer.subscribe(["unread"])
        until("it reads", lambda: consumer.poll(0.1))
        enter(page, "groups", "admin")
        page.shows("\t3\t1 partition without a commit")
        page.find("newcomers", By.LINK_TEXT).click()
        page.shows("3\nlag")


def test_a_reset_ignores_no_field_and_drops_its_preview_when_one_changes(site: Site, page: Browser) -> None:
    site.write("typed", "a", "b", "c")
    site.commit("typists", "typed", 1)
    page.open("groups/typists")
    page.button("Reset offsets").click()
    assert "has no meaning for earliest" in refusal(page, "Reset", at="2026-01-31T12:00")

    page.button("Reset offsets").click()
    assert "typed-0\t1\t3" in page.preview("Reset", to="latest")
    page.screenshot("reset")
    # Selenium's own way to choose an option sends fewer events than a keyboard does.
    page.find("dialog [name=to]").send_keys("earliest")
    assert page.text("dialog [role=status]") == ""
    assert "typed-0\t1\t0" in page.preview("Reset")


def test_each_reset_forwards_is_in_events_and_undo(site: Site, page: Browser) -> None:
    site.write("skipped", *"abcdefgh")
    site.commit("assigners", "skipped", 1)
    page.open("groups/assigners")
    for offset in "3", "7":
        page.button("Reset offsets").click()
        page.preview("Reset", to="offset", at=offset)
        page.submit("Reset")

    page.find("Events of this group", By.LINK_TEXT).click()
    for distance in 2, 4:
        page.shows(f"User:admin reset the offsets, forward by {distance} ")
    page.find("Undo", By.LINK_TEXT).click()
    until("both can be undone", lambda: page.text("[aria-label=acts]").count("assigners") == 2)


def test_the_abort_of_an_open_transaction_is_in_events(site: Site, page: Browser) -> None:
    site.admin.create("pending")
    producer = Producer(site.client | {"transactional.id": "checkout"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.list_topics("pending", 60)
    producer.produce("pending", "tea")
    assert producer.flush(60) == 0

    # The console offers its button only after a minute. It sends the same request as the tool.
    site.tools.run("transactions forceTerminateTransaction --transactionalId checkout")
    page.open("events")
    page.shows("aborted any open transaction of checkout")


def test_dead_letters_are_decoded_and_each_record_is_counted_once(site: Site, page: Browser) -> None:
    records = [{"value": {"job": number}} for number in range(3)]
    site.admin.ok("POST", "/topics/jobs", {"value_schema": avro(job="int"), "records": records}, "avro")
    site.admin.create("dlq.jobs", 2, QUEUE)
    with site.producer("dlq.jobs") as producer:
        for partition, group in enumerate(["mailers", "printers"]):
            for offset in range(3):
                write_letter(producer, "dlq.jobs", f"jobs-0@{offset}", into=partition, group=group)
        # So many records lie between two letters of one partition that different calls read them.
        for _ in range(30):
            producer.produce("dlq.jobs", "x" * 100_000, partition=0)
        write_letter(producer, "dlq.jobs", "jobs-0@0", into=0, group="latecomers")

    page.open("dead-letters/dlq.jobs")
    page.shows('{"job":2}', "[aria-label='dead letters']")
    page.shows("4\nrepeated")
    page.button("Send 3 records back").click()
    page.shows("3 records to jobs", "dialog")
    page.submit("Send")
    page.shows("3\nsent")
    assert site.tools.run("get-offsets --topic jobs") == "jobs:0:6\n"


def test_the_records_of_a_search_are_replayed_once(site: Site, page: Browser) -> None:
    orders = [{"customer": name, "state": state} for name in ("acme", "ACME") for state in ("failed", "paid")]
    site.write("sales", *map(json.dumps, orders))
    site.write("sales-retry")
    page.open("topics/sales")
    page.find(".conditions summary").click()
    page.find("[name=fields]").send_keys("customer=acme\nstat=failed")
    page.button("Search").click()
    page.shows("No searched record has the field stat in its value. Did you mean state?")
    page.find("[name=fields]").clear()
    page.find("[name=fields]").send_keys("customer=acme\nstate=failed")
    page.button("Search").click()
    page.shows("1 record")

    page.button("Replay").click()
    page.find("[name=destination]").send_keys("sales-retry", Keys.ENTER)
    page.shows('"customer": "acme", "state": "failed"', "[aria-label='records to copy']")
    page.button("Copy 1 record").click()
    page.shows("1 record to sales-retry", "dialog")
    page.submit("Copy")
    page.shows("1\ncopied\n0")
    page.button("Show the plan").click()
    page.shows("0\nto copy\n1\ncopied by other replays")
    assert site.tools.run("get-offsets --topic sales-retry") == "sales-retry:0:1\n"


@pytest.mark.parametrize("button", ["Delete", "Send a record"])
def test_a_double_click_on_a_slow_network_opens_one_dialog(site: Site, page: Browser, button: str) -> None:
    topic = f"double-{button.split()[0]}"
    site.write(topic)
    page.open(f"topics/{topic}")
    page.driver.execute_script(HOLD_CALLS, "topic")
    ActionChains(page.driver, duration=0).double_click(page.button(button).find()).perform()
    assert page.driver.execute_script("release(); return held.length") == 1
    page.button("Cancel", "dialog").click()
    until("no dialog is left", lambda: not page.driver.find_elements(By.CSS_SELECTOR, "dialog"))


def test_a_dialog_that_is_closed_while_it_saves_tells_the_outcome(site: Site, page: Browser) -> None:
    site.write("slow")
    page.open("topics/slow/settings")
    page.driver.execute_script(HOLD_CALLS, "configs-alter")
    click(page, "Change segment.ms")
    page.fill(value="86400001")
    page.button("Save", "dialog").click()
    page.shows("Saving", "dialog")
    assert "Cancel" not in page.text("dialog")
    page.button("Close", "dialog").click()
    page.shows("The change is already on its way", "#notes")
    page.driver.execute_script("release()")
    page.shows("segment.ms is changed", "#notes")
    page.shows("86400001")


def test_a_retention_takes_units_and_a_short_one_is_questioned(site: Site, page: Browser) -> None:
    site.write("kept", "tea")
    page.open("topics/kept/settings")
    click(page, "Change retention.ms")
    assert "becomes 7 milliseconds, in place of 7 days" in page.preview("Save", value="7")
    page.screenshot("retention")
    assert "becomes 1 day," in page.preview("Save", value="1d")
    page.submit("Save")
    page.shows("retention.ms\t86400000 1 day")


def test_a_mistyped_number_is_refused_in_plain_words(site: Site, page: Browser) -> None:
    site.write("mistyped")
    page.open("topics/mistyped/settings")
    click(page, "Change retention.ms")
    assert '"1oo" is not a time such as' in refusal(page, "Save", value="1oo")
    click(page, "Change flush.messages")
    assert '"1oo" is not a whole number' in refusal(page, "Save", value="1oo")
    page.go("topics")
    page.button("Create a topic").click()
    assert '"1oo" is not a whole number' in refusal(page, "Create", topic="new", configs="flush.messages=1oo")


def test_add_overwrites_no_user_and_no_tenant(site: Site, page: Browser) -> None:
    site.add_user("carol", "old")
    page.open("security")
    page.button("Add a user").click()
    assert "carol exists" in refusal(page, "Save", user="carol", password="new")
    assert logs_in(site, "carol", "old")

    page.go("tenants")
    page.button("Add a tenant").click()
    page.submit("Save", prefix="shop.", disk="1GiB")
    page.shows("shop.\t")
    page.button("Add a tenant").click()
    assert "The tenant shop. exists" in refusal(page, "Save", prefix="shop.", disk="1KiB")


def test_a_user_with_an_umlaut_is_added_and_logs_in(site: Site, page: Browser) -> None:
    page.open("security")
    page.button("Add a user").click()
    page.submit("Save", user="büro", password="büro", mechanism="SCRAM-SHA-256")
    until("the password works", lambda: logs_in(site, "büro", "büro"))
    assert Console(site.console_port).log_in(user="büro", password="büro").ask("session").body["user"] == "User:büro"


def test_a_quota_is_deleted(site: Site, page: Browser) -> None:
    site.tools.run("configs --alter --user ads --add-config producer_byte_rate=1000,request_percentage=5")
    page.open("quotas")
    click(page, "Delete the quotas of User ads")
    page.submit("Delete")
    page.shows("There are no quotas")


def test_a_verdict_goes_with_an_edit_and_the_draft_stays(site: Site, page: Browser) -> None:
    site.admin.ok("POST", "/subjects/drafts-value/versions", {"schema": avro(price="int")})
    page.open("schemas/drafts-value/check")
    page.button("Check").click()
    page.shows("compatible", ".tag")
    page.find("textarea").clear()
    page.find("textarea").send_keys(draft := avro(price="string"))
    assert page.text(".tag") == ""

    page.button("Register").click()
    page.shows("the field 'price'", ".fault")
    assert "errorType" not in page.text(".fault")
    page.button("Check").click()
    page.shows("the field 'price'", ".reasons")

    page.button("Compatibility: BACKWARD").click()
    page.submit("Save", value="NONE")
    page.shows("Compatibility: NONE")
    assert page.text(".tag") == "" and page.find("textarea").get_property("value") == draft


def test_a_page_tells_the_node_how_long_nobody_has_touched_it(page: Browser) -> None:
    """The node ends a session when that is an hour, which the tests in `sessions.rs` show."""
    page.open("quotas")
    page.driver.execute_script(HOLD_CALLS, "quotas")
    page.driver.execute_script("release(); const now = Date.now; Date.now = () => now() + arguments[0]", HOUR_MS)

    def untouched_ms() -> list[int]:
        return [int(headers["X-Console-Untouched"]) for headers in page.driver.execute_script("return held")]

    until("the page refreshes itself", untouched_ms)
    assert untouched_ms()[0] >= HOUR_MS
    page.find("Tenants", By.LINK_TEXT).click()
    page.shows("Tenants", "h1")
    page.find("Quotas", By.LINK_TEXT).click()
    until("the click counts as use", lambda: untouched_ms()[-1] < HOUR_MS)


def test_the_next_user_gets_a_clean_console(site: Site, page: Browser) -> None:
    # A list has a filter only if it is long.
    for number in range(11):
        site.admin.create(f"wages-{number}")
    site.acl("alice", "READ", "wages-", pattern_type="PREFIXED")
    with other_tab(page):
        enter(page, "topics", "admin")
        page.find("[data-search]").send_keys("wages-7")
        page.find("wages-7", By.LINK_TEXT).click()
        page.shows("No records here")
        page.find("[data-search]").send_keys("Novak", Keys.ENTER)
        page.find("Partitions", By.LINK_TEXT).click()
        page.button("Log out", "header").click()
        page.shows("Password")

        page.log_in("alice", "alice")
        page.shows("Overview", "h1")
        page.driver.back()
        until("the search has left the address", lambda: page.driver.current_url.endswith("#/"))
        page.shows("Overview", "h1")
        page.find("Topics", By.LINK_TEXT).click()
        page.shows("wages-3")
        assert page.find("[data-search]").get_property("value") == ""


def test_an_administrator_keeps_the_own_last_password(site: Site, page: Browser) -> None:
    site.add_user("root", "root")
    site.acl("root", "ALL", "kafka-cluster", "CLUSTER")
    with other_tab(page):
        enter(page, "security", "root")
        click(page, "Delete root")
        assert "your own last password" in refusal(page, "Delete")
    assert logs_in(site, "root", "root")


def test_a_refusal_names_the_missing_permission(site: Site, page: Browser) -> None:
    site.write("guarded")
    site.acl("bob", "READ", "guarded")
    with other_tab(page):
        enter(page, "topics/guarded", "bob")
        page.button("Delete").click()
        assert "the permission Delete on the topic" in refusal(page, "Delete", topic="guarded")
        page.go("tenants")
        page.button("Add a tenant").click()
        assert "the permission AlterConfigs on the cluster" in refusal(page, "Save", prefix="bob.", disk="1GiB")


def test_a_page_that_was_never_loaded_says_that_the_node_is_away_and_then_comes(site: Site, page: Browser) -> None:
    page.open("quotas")
    site.stop()
    try:
        page.find("Mirrors", By.LINK_TEXT).click()
        page.shows("This page cannot be loaded, because the console's node does not answer")
        assert page.text("h1") == "Mirrors" and "quotas" not in page.text()
    finally:
        site.start(*site.ports)
        # The node has forgotten its sessions.
        page.shows("Password")
        page.log_in("admin", "admin")
    until("the page comes", lambda: page.text("h1") == "Mirrors" and page.is_settled() and not page.text(".fault"))
