"""The console tells what has happened and what holds a group up, in a real browser."""

import json
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from selenium.webdriver.common.keys import Keys

from support.browser import Browser, needs_chromium
from support.node import Node, until
from support.web import tool

pytestmark = needs_chromium

LARGE = "tea " * 30_000
EVENTS = "table[aria-label=events]"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node whose topic `orders` has two records that are an hour old."""
    settings = ["console.cluster.name=shop-prod", "deletions.paused=true", "offsets.topic.num.partitions=1"]
    node = Node(str(tmp_path_factory.mktemp("causes") / "data"), *settings).start()
    tool("topics", "-b", node.address, "--create", "--topic", "orders", "--config", "segment.ms=86400000")
    producer = Producer({"bootstrap.servers": node.address})
    for value in LARGE.encode(), b"\xff":
        producer.produce("orders", value, timestamp=int(time.time() - 3600) * 1000)
    assert producer.flush(60) == 0
    yield node
    node.end()


@pytest.fixture(scope="module")
def page(node: Node) -> Iterator[Browser]:
    assert node.process.stdout
    browser = Browser()
    browser.url = str(node.process.stdout.readline()).split(": ")[1].strip()
    yield browser
    browser.driver.quit()


def test_a_stuck_group_has_its_cause_beside_it(node: Node, page: Browser) -> None:
    settings = {"bootstrap.servers": node.address, "group.id": "billing", "auto.offset.reset": "earliest"}
    with closing(Consumer(settings | {"enable.auto.commit": "false", "client.id": "till"})) as consumer:
        consumer.subscribe(["orders"])
        until("it reads", lambda: consumer.poll(1))
        consumer.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
        for path in "groups", "groups/billing":
            page.open(path)
            page.shows("till at 127.0.0.1 is more than 65 s behind")
        assert page.text(".card .warn") == "Stable"
        page.button("Reset offsets").click()
        page.button("Reset", "dialog").click()
        page.shows("The group has members", "dialog")
        consumer.commit(offsets=[TopicPartition("orders", 0, 2)], asynchronous=False)
        page.open("groups/billing")
        assert page.text(".card .good") == "Stable" and "behind" not in page.text()


def test_the_overview_names_the_cluster_and_its_warnings(page: Browser) -> None:
    page.open("")
    assert page.text(".cluster") == "shop-prod"
    page.shows("deletions are paused", "ul:has(.notice)")
    for text in "The cluster works, but has 1 warning.", "says: well", "1\nbroker\n1\ntopic\n":
        page.shows(text)


def test_own_settings_come_first(page: Browser) -> None:
    page.open("topics/orders/settings")
    assert page.text("tbody th") == "segment.ms" and str(2**63 - 1) not in page.text()


def test_a_list_is_exported_with_whole_records(page: Browser, tmp_path: Path) -> None:
    page.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(tmp_path)})
    page.open("topics/orders?from=oldest")
    assert "Time (" in page.text(".records thead")
    page.button("Export this list").click()
    file = tmp_path / "orders.jsonl"
    until("the file is saved", lambda: file.exists() and file.stat().st_size)
    assert [json.loads(line)["value"] for line in file.read_text().splitlines()] == [LARGE, {"base64": "/w=="}]


def test_events_are_listed_and_filtered(page: Browser) -> None:
    def is_listed() -> bool:
        return any("\ttopic orders: " in row and "created" in row for row in page.text(EVENTS).splitlines())

    page.complaints()
    page.open("events?topic=orders")
    until("the creation is listed", is_listed)
    page.find("[name=user]").send_keys("nobody", Keys.ENTER)
    page.settled()
    assert page.text(EVENTS) and not is_listed() and page.driver.current_url.endswith("?topic=orders&user=nobody")
    for query in "topic=other", "group=other", "broker=77", "hours=range&until=2020-01-01T00:00":
        page.open(f"events?{query}")
        assert page.text(EVENTS) and not is_listed(), query
    assert page.complaints() == []
