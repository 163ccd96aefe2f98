"""Every page of the console on a laptop and on a phone, its frame, and its pages for operators."""

import os
import re
import signal
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import OFFSET_END, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

from support.browser import LAPTOP, PHONE, Browser, needs_chromium
from support.node import Node, until
from support.shop import LONG_NAME, Shop

pytestmark = needs_chromium

# A debug build needs minutes to create 50,000 topics, so that size is run on request.
MANY_TOPICS = int(os.environ.get("CONSOLE_TOPICS", "1000"))
# With so many topics, a debug build on a busy machine is slow.
PATIENCE_SECONDS = 300
SIDEBAR_PATHS = "return [...document.querySelectorAll('#top nav a')].map((link) => link.hash.slice(2))"
# The pages that the sidebar does not list.
INNER_PATHS = [f"topics/shop.orders/{tab}" for tab in ("messages", "partitions", "consumers", "settings", "masks")]
INNER_PATHS += ["topics/shop.orders/keys", "quotas?user=shop&client-id=till"]
INNER_PATHS += [f"security/{tab}" for tab in ("roles", "groups", "permissions/User:shop")]
INNER_PATHS += [f"topics/{LONG_NAME}", "groups/billing", "dead-letters/dlq.jobs", "tenants/shop."]
INNER_PATHS += ["schemas/shop.orders-value", "schemas/shop.orders-value/check"]
INNER_PATHS += ["brokers/1", "brokers/1/loggers", "clients/shop.orders"]
# The texts of all that is green, or says that all is well.
CLAIMS = """
    return [...document.querySelectorAll('main .good, main .is-good, .verdict h2')]
        .filter((one) => one.tagName !== 'H2' || /is healthy|works/.test(one.innerText))
        .map((one) => one.innerText)"""
# The overview has a line of its own in place of the banner.
BANNER = "pulse.innerText || document.querySelector('.health [data-away]')?.innerText"
# A page must tell of a fault within this time.
NOTICE_SECONDS = 10


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with Browser() as browser:
        yield browser


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    shop = Shop(tmp_path_factory.mktemp("shop"))
    try:
        yield shop.format().start().fill()
    finally:
        shop.end()


@pytest.fixture
def page(shop: Shop, browser: Browser) -> Browser:
    browser.url = shop.console
    browser.resize(LAPTOP)
    browser.complaints()
    return browser


def check_every_page(browser: Browser, inner_paths: list[str], name: str) -> None:
    """Opens the sidebar's pages and `inner_paths`. None may fail, or scroll sideways at either width."""
    browser.open("quotas", PATIENCE_SECONDS)
    paths = browser.driver.execute_script(SIDEBAR_PATHS)
    assert {"", "tenants", "quotas", "reassignments", "dead-letters"} <= set(paths)
    for path in paths + inner_paths:
        browser.go(path)
        browser.settled(PATIENCE_SECONDS)
        assert browser.driver.find_elements(By.CSS_SELECTOR, ".fault") == [], f"{path}: {browser.text()}"
        for size in (PHONE, LAPTOP):
            browser.resize(size)
            assert browser.sideways_scrollers() == [], f"{path} at {size}"
            browser.screenshot(f"{name}-{size[0]}-{path.replace('/', '-')[:40]}")
        assert browser.complaints() == [], path


def test_every_page_fits_a_laptop_and_a_phone(page: Browser) -> None:
    check_every_page(page, INNER_PATHS, "shop")


def test_the_theme_is_kept_and_a_phone_has_a_menu(page: Browser) -> None:
    def background() -> Any:
        return page.find("body").value_of_css_property("background-color")

    page.open("")
    light = background()
    page.find("[aria-label='Dark theme']").click()
    page.open("groups")
    assert background() != light
    page.find("[aria-label='Light theme']").click()
    assert background() == light

    page.resize(PHONE)
    assert "Tenants" not in page.text("#top")
    page.find("[aria-label=Menu]").click()
    page.find("Tenants", By.LINK_TEXT).click()
    page.shows("Tenants", "h1")
    assert "Tenants" not in page.text("#top")


@pytest.mark.parametrize(
    ("typed", "address"),
    [("PAYM", "topics/shop.payments"), ("bill", "groups/billing"), ("user:sh", "security/permissions/User%3Ashop")],
)
def test_the_search_leads_to_a_topic_a_group_or_a_user(page: Browser, typed: str, address: str) -> None:
    page.open("brokers")
    page.press(Keys.CONTROL + "k")
    page.shows("Pages", "dialog")
    page.press(typed)
    until("all names have come", lambda: "Loading" not in page.text("dialog"))
    page.press(Keys.ENTER)
    until("the page is open", lambda: page.driver.current_url.endswith(f"#/{address}"))


def test_the_overview_plots_bytes_lag_and_disks(page: Browser) -> None:
    page.open("")
    lines = "return [...document.querySelectorAll('.plot:has(.line) h2')].map((title) => title.firstChild.data)"
    titles = ["Bytes of clients", "Records written", "Lag of all groups", "Disks in use"]
    until("all plots have lines", lambda: page.driver.execute_script(lines) == titles)
    page.shows("billing\n60 records", ".ranking:has([href*=groups])")


def test_a_look_is_no_use_and_a_deletion_names_the_users(shop: Shop, page: Browser) -> None:
    page.open("topics/ads.clicks")
    page.shows("xxx", ".records")
    page.open("")
    page.find("Topic usage", By.LINK_TEXT).click()
    page.shows("billing (idle)")
    [clicks] = [row.split("\t") for row in page.text("table").splitlines() if row.startswith("ads.clicks")]
    assert re.match(r"\d{4}-", clicks[3]) and clicks[4] == "none"

    producer = Producer({"bootstrap.servers": shop.address, "client.id": "till"})
    producer.produce("shop.customers", "anna", partition=0)
    assert producer.flush(60) == 0
    shop.run("console-consumer --topic shop.customers --group crm --from-beginning --max-messages 1")
    page.open("topics/shop.customers")
    page.button("Delete").click()
    page.shows("till (User:ANONYMOUS at 127.0.0.1)", "dialog")
    page.shows("Groups: crm (idle)", "dialog")
    for size in (PHONE, LAPTOP):
        page.resize(size)
        page.screenshot(f"shop-{size[0]}-deletion")
    page.button("Cancel", "dialog").click()
    shop.run("consumer-groups --delete --group crm")


def test_the_newest_records_say_where_a_busy_partition_is_cut(shop: Shop, page: Browser) -> None:
    shop.producer.produce("shop.payments", "quiet", partition=0, timestamp=int(time.time() - 60) * 1000)
    for _ in range(200):
        shop.producer.produce("shop.payments", "busy", partition=1)
    assert shop.producer.flush(60) == 0
    page.open("topics/shop.payments")
    page.shows("quiet")
    before, after = page.text(".records").split("records of busier partitions are left out")
    assert "quiet" not in before and "busy" not in after


def test_a_large_partition_leads_to_its_heaviest_key_and_its_record(shop: Shop, page: Browser) -> None:
    shop.run("topics --create --topic skewed --partitions 3")
    shop.until_known("skewed")
    for number in range(60):
        shop.producer.produce("skewed", "small", f"customer-{number % 12}", number % 3)
    for key in "<b>whale</b>", "<b>whale</b>", "k" * 500, b"\xff\x01":
        shop.producer.produce("skewed", "x" * 100_000, key, 2)
    assert shop.producer.flush(60) == 0

    def fits(name: str) -> None:
        for size in (PHONE, LAPTOP):
            page.resize(size)
            assert page.sideways_scrollers() == []
            page.screenshot(f"{name}-{size[0]}")

    page.open("topics/skewed/partitions")
    until("rates and sizes are there", lambda: re.search(r"\t24\t0\t39\d\.?\d? KiB\s+0 B", page.text("tbody")))
    fits("sizes")
    page.find("[aria-label='Keys of partition 2']").click()
    page.shows("Exact. Everything was read: 24 records with 7 keys.")
    assert page.text("[aria-label='keys by bytes'] tbody th") == "<b>whale</b>"
    assert page.text("[aria-label='keys by records'] tbody th").startswith("customer-")
    fits("keys")
    page.find("[aria-label='keys by bytes'] tbody a").click()
    page.shows("2\t21\t", ".records tbody tr")
    assert page.complaints() == []


def test_an_offset_leads_to_its_record_and_a_client_to_its_quota(page: Browser) -> None:
    page.open("groups/billing")
    assert page.find("[data-title=Committed] a").get_attribute("hash").endswith("?partition=0&from=offset&offset=0")
    page.shows("committed 0", ".why")
    assert "from=offset&offset=0" in page.find(".why a").get_attribute("hash")

    page.open("clients")
    assert "fetcher" not in page.text()
    page.find("[type=checkbox]").click()
    page.shows("-fetcher-")
    page.find("rdkafka", By.LINK_TEXT).click()
    page.shows("User ANONYMOUS, Client id rdkafka")
    page.button("Limit this client id").click()
    page.submit("Save", consumer_byte_rate="1GiB")
    page.shows("Client id rdkafka\t1\t", "[aria-label='quotas that apply']")
    assert "User shop" not in page.text("[aria-label='quotas that apply']")
    page.screenshot("quota-of-a-client")


def test_an_open_transaction_is_listed_until_it_ends(shop: Shop, page: Browser) -> None:
    producer = Producer({"bootstrap.servers": shop.address, "transactional.id": "checkout"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("shop.customers", "anna", partition=1)
    assert producer.flush(60) == 0
    page.open("transactions")
    page.shows("shop.customers\t1\topen\tcheckout")
    # Without its records the transaction holds no reader back, but it is still open.
    admin = AdminClient({"bootstrap.servers": shop.address})
    for deleted in admin.delete_records([TopicPartition("shop.customers", 1, OFFSET_END)]).values():
        deleted.result(60)
    page.open("transactions")
    assert "shop.customers\t1\topen\tcheckout" in page.text()
    producer.commit_transaction(60)
    until("it is gone", lambda: "checkout" not in page.text())


def test_a_full_tenant_is_shown_wherever_it_matters_until_its_limit_is_raised(page: Browser) -> None:
    page.open("tenants/ads.")
    page.button("Change limits").click()
    assert "the brokers will refuse its records" in page.preview("Save", disk="1KiB")
    page.submit("Save")
    page.shows("writes refused")
    page.open("topics")
    page.shows("ads.clicks\t1\t3\ttenant is full")
    page.open("topics/ads.clicks")
    page.shows("refuse records")

    page.open("")
    page.shows("its records are refused: see vltava tenants")
    assert "healthy" not in page.text(".verdict")
    page.find("Tenant ads.", By.LINK_TEXT).click()
    page.button("Change limits").click()
    page.submit("Save", disk="1GiB")
    page.shows("writes accepted")


def test_a_quota_is_added_and_changed(shop: Shop, page: Browser) -> None:
    page.open("quotas")
    page.button("Add a quota").click()
    page.fill(user="ads", consumer_byte_rate="fast")
    page.button("Save", "dialog").click()
    page.shows('"fast" is not a size', "dialog")
    page.submit("Save", consumer_byte_rate="2MiB")
    page.shows("User ads")
    page.find("[aria-label='Change the quotas of User ads']").click()
    page.submit("Save", consumer_byte_rate="", producer_byte_rate="1000")

    def quotas() -> list[str]:
        return re.findall(r"\w+_rate=\d+", shop.run("configs --describe --user ads"))

    until("the quota is changed", lambda: quotas() == ["producer_byte_rate=1000"])


def test_a_reassignment_shows_its_progress(shop: Shop, page: Browser) -> None:
    plan = shop.start_slow_move("archive")
    page.open("reassignments")
    page.shows(" % · ")
    assert "1\npartition is moving" in page.text() and "archive-0\t1\t2\t1" in page.text()
    page.resize(PHONE)
    assert page.sideways_scrollers() == []
    page.resize(LAPTOP)
    page.open("topics")
    page.shows("archive\t1\t2\t1 moving")
    page.find("1 moving", By.LINK_TEXT).click()
    shop.run(f"reassign-partitions --cancel --reassignment-json-file {plan}")
    page.shows("No partition is moving")


def test_dead_letters_are_previewed_and_sent_back_once(shop: Shop, page: Browser) -> None:
    page.open("dead-letters")
    page.find("dlq.jobs", By.LINK_TEXT).click()
    page.button("Send 30 records back")
    page.find("[name=text]").send_keys("mail")
    assert "records back" not in page.text(), "only what was previewed can be sent"
    page.press(Keys.ENTER)
    page.button("Send 3 records back").click()
    page.shows("3 records to jobs", "dialog")
    page.submit("Send")
    page.shows("3\nsent")

    page.driver.refresh()
    page.shows("3\nsent before")
    assert "records back" not in page.text()
    assert shop.run("get-offsets --topic jobs") == "jobs:0:33\n"


def test_the_headline_follows_the_verdict_of_cluster_status(shop: Shop, page: Browser) -> None:
    def agrees(verdict: str, headline: str) -> None:
        until(f"the cluster is {verdict}", lambda: shop.verdict() == verdict)
        page.shows(f"says: {verdict}")
        assert headline in page.text(".verdict")

    shop.run("topics --create --topic fragile --replica-assignment 1:3 --config min.insync.replicas=1")
    page.open("")
    agrees("well", "The cluster ")
    shop.servers[3].stop()
    agrees("degraded", "The cluster is degraded.")
    page.shows("Broker 3 does not serve", ".health")
    shop.run("configs --alter --topic fragile --add-config min.insync.replicas=2")
    agrees("failing", "Parts of the cluster are failing.")
    assert page.text("body").count("Broker 3") == 1 and "is silent" not in page.text(".health")
    assert page.text(".health li.failing .words") == "Broker 3 does not serve.", "one cause is one line"
    page.screenshot("stopped-broker")
    page.find(".health summary").click()
    assert page.find(".folded a[href*=topics]").get_attribute("hash") == "#/topics/fragile/partitions", "worst first"
    shop.run("topics --delete --topic fragile")
    until("the topic is gone", lambda: "fragile" not in page.text(".health"))
    assert "shop.orders: 6 partitions" in page.text(".health"), "a refresh folds nothing"
    for size in (PHONE, LAPTOP):
        page.resize(size)
        assert page.sideways_scrollers() == []
        page.screenshot(f"stopped-broker-unfolded-{size[0]}")
    shop.start()


def test_a_refresh_keeps_the_focus_and_the_order(shop: Shop, page: Browser) -> None:
    page.open("topics")
    page.button("Topic").click()
    shop.run("topics --create --topic shop.returns")
    page.shows("shop.returns")
    assert page.text().index("shop.returns") < page.text().index("ads.clicks")
    assert page.driver.switch_to.active_element.text.startswith("Topic")


def test_no_page_says_that_all_is_well_after_a_fault(shop: Shop, page: Browser) -> None:
    own, other = shop.servers[1], shop.servers[3]
    page.open("")
    paths = page.driver.execute_script(SIDEBAR_PATHS) + INNER_PATHS

    def until_well() -> None:
        page.go("topics")
        until("all is well", lambda: not page.text("#pulse") and "healthy" in page.driver.execute_script(CLAIMS))

    def check_pages(fault: str, notice: str) -> None:
        until(f"the page tells that {fault}", lambda: re.search(notice, page.text("#pulse")), NOTICE_SECONDS)
        for path in ["topics", *paths]:
            page.go(path)
            # Some pages wait for the node that is away.
            with suppress(AssertionError):
                page.settled(0.2)
            banner, claims = page.driver.execute_script(f"return [{BANNER}, (() => {{ {CLAIMS} }})()]")
            assert banner, f"{path} when {fault}"
            # Once the cluster knows of the fault, the parts that it has spared are green again.
            assert not claims or (path and "may be out of date" not in banner), f"{path} when {fault}: {claims}"
            page.screenshot(f"{fault.replace(' ', '-')}-{path.replace('/', '-')[:40]}")

    for node, fault, notice in (other, "a node hangs", "Broker 3"), (own, "its node hangs", "node does not answer"):
        until_well()
        node.process.send_signal(signal.SIGSTOP)
        try:
            check_pages(fault, notice)
        finally:
            node.process.send_signal(signal.SIGCONT)

    until_well()
    other.kill()
    check_pages("a node is dead", "Broker 3")
    shop.start()
    until_well()


def test_a_search_and_a_reset_name_a_partition_without_a_leader(shop: Shop, page: Browser) -> None:
    shop.run("topics --create --topic scattered --replica-assignment 1,3")
    shop.until_known("scattered")
    shop.run("consumer-groups --reset-offsets --group gatherers --topic scattered --to-earliest --execute")
    shop.servers[3].stop()

    page.open("topics/scattered?find=x")
    page.shows("no leader answers: scattered-1.")
    page.open("groups/gatherers")
    page.button("Reset offsets").click()
    page.button("Reset", "dialog").click()
    page.shows("scattered-1", "dialog .fault")
    shop.start()


def test_every_page_works_with_very_many_topics(browser: Browser, tmp_path: Path) -> None:
    node = Node(str(tmp_path / "data")).start()
    try:
        assert node.process.stdout
        browser.url = str(node.process.stdout.readline()).split(": ")[1].strip()
        admin = AdminClient({"bootstrap.servers": node.address, "socket.timeout.ms": PATIENCE_SECONDS * 1000})
        for first in range(0, MANY_TOPICS, 2500):
            topics = [NewTopic(f"t-{number:05}", 1) for number in range(first, min(first + 2500, MANY_TOPICS))]
            limits = {"operation_timeout": PATIENCE_SECONDS, "request_timeout": PATIENCE_SECONDS}
            for created in admin.create_topics(topics, **limits).values():
                created.result()

        browser.complaints()
        last = f"t-{MANY_TOPICS - 1:05}"
        check_every_page(browser, [f"topics/{last}", f"topics/{last}/partitions"], "many")
        browser.open("topics", PATIENCE_SECONDS)
        browser.shows(f"of {MANY_TOPICS:,}")
        browser.press(Keys.CONTROL + "k")
        # The search also counts the few internal topics, which change the last two digits.
        browser.shows(f"7 of {MANY_TOPICS:,}"[:-2], "dialog")
        browser.press(last, Keys.ENTER)
        browser.shows(last, "h1")
    finally:
        browser.driver.get("about:blank")
        node.end()
