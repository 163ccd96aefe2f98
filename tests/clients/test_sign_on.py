"""Single sign-on to the console, against a provider of our own: by the console's calls, and in a real browser."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

from support.access import AccessNode, Console
from support.browser import Browser, needs_chromium
from support.identity_provider import AUDIENCE, CLIENT, SECRET, Provider
from support.node import free_ports, until
from support.web import Answer, tool

MODULE = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"


def node_of(directory: Path, provider: Provider, more: dict[str, Any]) -> AccessNode:
    (port,), keys = free_ports(1), f"{provider.issuer}/keys"
    trust = f'ssl.truststore.type=PEM ssl.truststore.location="{provider.certificate}"'
    settings = {
        "listener.name.users.oauthbearer.sasl.jaas.config": f"{MODULE} {trust};",
        "sasl.oauthbearer.jwks.endpoint.url": keys,
        "sasl.oauthbearer.allowed.urls": keys,
        "sasl.oauthbearer.expected.issuer": provider.issuer,
        "sasl.oauthbearer.expected.audience": AUDIENCE,
        "sasl.oauthbearer.clock.skew.seconds": 0,
        "sasl.oauthbearer.groups.claim.name": "groups",
        "authorizer.groups.enable": "true",
        "console.listener": f"127.0.0.1:{port}",
        "console.oidc.issuer.url": provider.issuer,
        "console.oidc.client.id": CLIENT,
        "console.oidc.client.secret": SECRET,
        "console.oidc.redirect.url": f"http://127.0.0.1:{port}/",
        "console.oidc.refresh.interval.ms": 100,
        "login.shared.users": "admin,alice,bob",
    }
    node = AccessNode(directory, "PLAIN,OAUTHBEARER", **settings | more)
    node.ports[2] = node.console_port = port
    return node


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[AccessNode, Provider]]:
    directory = tmp_path_factory.mktemp("sign-on")
    provider = Provider(directory)
    with node_of(directory, provider, {}) as node:
        node.web("admin").create("orders")
        node.acl("alice", "DESCRIBE", "orders")
        node.acl("", "DESCRIBE", "orders", principal="Group:payments")
        yield node, provider
    provider.end()
    log = Path(node.file + ".log").read_text()
    assert [secret for secret in (SECRET, *provider.issued) if secret in log] == []


@pytest.fixture
def provider(running: tuple[AccessNode, Provider]) -> Provider:
    running[1].reset()
    return running[1]


@pytest.fixture
def console(running: tuple[AccessNode, Provider]) -> Console:
    return Console(running[0].console_port)


def visit(console: Console, provider: Provider, user: str = "alice") -> dict[str, str]:
    """Begins a login, and returns the fields with which a page would finish it."""
    until("the node sees the provider", lambda: console.ask("sign-on").status == 200)
    begun = console.ask("sign-on").body
    back = provider.authorize(dict(parse_qsl(urlsplit(begun["url"]).query)) | {"user": user})
    return dict(parse_qsl(urlsplit(back).query)) | {"attempt": begun["attempt"]}


def topics(console: Console) -> list[str]:
    answer = console.ask("topics")
    assert answer.status == 200, answer
    return [topic["name"] for topic in answer.body["topics"]]


def first_refusal(console: Console) -> Answer:
    answers: list[Answer] = []

    def is_refused() -> bool:
        answers.append(console.ask("topics"))
        return answers[-1].status != 200

    until("a call is refused", is_refused)
    return answers[-1]


@needs_chromium
def test_a_browser_logs_in_and_out(console: Console, provider: Provider) -> None:
    browser = Browser()
    browser.url = console.url

    def sign_on(user: str) -> None:
        browser.button("Log in with single sign-on").click()
        browser.shows("Provider", "h1")
        browser.find("[name=user]").send_keys(user, Keys.ENTER)

    try:
        browser.open("topics")
        provider.disabled.add("mallory")
        sign_on("mallory")
        browser.shows("This account is disabled.")
        sign_on("alice")
        browser.shows("User:alice", "#top")
        browser.shows("orders")
        assert browser.driver.current_url == f"{console.url}/#/topics"
        # The browser also reports each call that alice has no right to, and the provider's missing icon.
        assert [line for line in browser.complaints() if "Failed to load resource" not in line] == []
        stored = browser.driver.execute_script("return JSON.stringify([sessionStorage, localStorage])")
        stored += str(browser.driver.execute_cdp_cmd("Storage.getCookies", {}))
        assert "vltava-console" in stored and [token for token in provider.issued if token in stored] == []

        provider.disabled.add("alice")
        browser.driver.execute_script("location.hash = '#/groups'")
        browser.shows("The identity provider has ended your session.")

        # Somebody else's login cannot be finished by a link.
        foreign = visit(console, provider, "bob")
        browser.driver.get(f"{console.url}/?code={foreign['code']}&state={foreign['state']}#//evil.example")
        browser.shows("This login did not begin in this tab.")
        assert browser.driver.current_url == f"{console.url}/"

        sign_on("admin")
        browser.shows("User:admin", "#top")
        browser.button("Log out", "header").click()
        browser.shows("You have left the console.")
        until("the refresh token is revoked", lambda: "admin" not in provider.refresh_tokens.values())
        browser.find("Log out at the identity provider too", By.LINK_TEXT).click()
        browser.shows("Logged out at the provider")
    finally:
        browser.driver.quit()


def test_a_code_works_once_and_only_for_its_own_attempt(console: Console, provider: Provider) -> None:
    own, other = visit(console, provider), visit(console, provider)
    for name in ("state", "attempt"):
        for wrong in (other[name], ""):
            answer = console.ask("login", returned=own | {name: wrong})
            assert answer.status == 401 and "began in another tab" in answer.body["message"]
    answer = console.ask("login", returned=own | {"code": other["code"]})
    assert (answer.status, answer.body["message"][-33:]) == (401, "invalid_grant Not valid: [hidden]")
    # Logins that never finish displace none.
    assert all(console.ask("sign-on").status == 200 for _ in range(300))
    assert topics(console.log_in(returned=own)) == ["orders"]
    assert console.ask("login", returned=own).status == 401
    assert topics(console.log_in(returned=visit(console, provider, "bob"))) == []


@pytest.mark.parametrize(
    ("part", "change", "message"),
    [
        ("id_claims", {"nonce": "other"}, "nonce of another login"),
        ("id_claims", {"nonce": None}, "nonce of another login"),
        ("id_claims", {"aud": ["other"]}, "for another client"),
        ("id_claims", {"aud": [CLIENT, "other"], "azp": "other"}, "for another client"),
        ("id_claims", {"iss": "https://other.example"}, "another issuer"),
        ("id_claims", {"exp": 1}, "has expired"),
        ("id_header", {"alg": "none"}, "cannot be used"),
        ("id_header", {"alg": "RS384"}, "signature of the JWT is wrong"),
        ("id_header", {"kid": "other"}, "none of the provider's keys"),
        ("access_claims", {"aud": "other"}, "The broker has refused"),
        ("access_claims", {"sub": "ANONYMOUS"}, "login.shared.users"),
    ],
)
def test_wrong_tokens_let_nobody_in(
    console: Console, provider: Provider, part: str, change: dict[str, Any], message: str
) -> None:
    setattr(provider, part, change)
    answer = console.ask("login", returned=visit(console, provider))
    assert answer.status == 401 and message in answer.body["message"], answer


def test_a_session_outlives_its_tokens_and_the_signing_key(console: Console, provider: Provider) -> None:
    console.log_in(returned=visit(console, provider))
    provider.key_id = "second"
    with ThreadPoolExecutor(6) as pool:
        while provider.refreshes < 5:
            assert list(pool.map(topics, [console] * 6)) == [["orders"]] * 6


@pytest.mark.parametrize(
    ("part", "change", "message"),
    [
        ("disabled", {"alice"}, "provider has ended your session"),
        ("access_claims", {"aud": "other"}, "refused your new token"),
        ("access_claims", {"sub": "admin"}, "user name has changed"),
    ],
)
def test_a_refresh_ends_a_session(console: Console, provider: Provider, part: str, change: Any, message: str) -> None:
    console.log_in(returned=visit(console, provider))
    setattr(provider, part, change)
    answer = first_refusal(console)
    assert answer.status == 401 and message in answer.body["message"], answer
    provider.reset()
    assert console.ask("topics").status == 401


def test_a_user_who_leaves_a_group_loses_its_rights(console: Console, provider: Provider) -> None:
    provider.access_claims = {"groups": ["payments"]}
    assert topics(console.log_in(returned=visit(console, provider, "bob"))) == ["orders"]
    provider.access_claims = {"groups": ["analysts"]}
    until("the right is gone", lambda: topics(console) == [])
    provider.access_claims = {"groups": ["payments"]}
    until("the right is back", lambda: topics(console) == ["orders"])


def test_an_absent_provider_logs_nobody_out_and_lets_nobody_in(console: Console, provider: Provider) -> None:
    late = visit(console, provider)
    console.log_in(returned=visit(console, provider))
    provider.is_away = True
    while provider.missed_refreshes < 3:
        assert topics(console) == ["orders"]
    stranger = Console(console.port)
    assert stranger.ask("login", returned=late).status == 503
    until("no browser is sent there", lambda: stranger.ask("sign-on").status == 503)

    provider.is_away, provider.token_seconds = False, 5
    until("the token is a short one", lambda: topics(console) and provider.refreshes)
    provider.is_away = True
    answer = first_refusal(console)
    assert answer.status == 503 and "cannot be refreshed now" in answer.body["message"], answer
    assert console.ask("session").body["user"] == "User:alice"
    provider.reset()
    until("the session goes on", lambda: console.ask("topics").status == 200)
    provider.is_away = True
    assert (console.ask("logout").status, console.ask("topics").status) == (200, 401)


def test_without_a_refresh_token_a_session_ends_with_its_token(console: Console, provider: Provider) -> None:
    provider.gives_refresh_tokens, provider.token_seconds = False, 5
    console.log_in(returned=visit(console, provider))
    assert first_refusal(console) == (401, {"error": "LOGIN", "message": "Your token has expired."})


@pytest.mark.parametrize("change", [{"issuer": "https://other.example"}, {"authorization_endpoint": "javascript:0"}])
def test_a_wrong_discovery_document_sends_nobody_away(
    console: Console, provider: Provider, change: dict[str, str]
) -> None:
    visit(console, provider)
    provider.document = change
    until("the document is refused", lambda: console.ask("sign-on").status == 503)


def test_a_second_console_over_tls_and_without_a_secret(tmp_path: Path, console: Console) -> None:
    secure = Provider(tmp_path, has_tls=True)
    secure.document, secure.is_away = {"token_endpoint_auth_methods_supported": ["none"]}, True
    settings = {"node.id": 2, "console.oidc.client.secret": ""}
    settings |= {"console.oidc.ssl.truststore.location": str(secure.certificate)}
    settings |= {"console.oidc.authorization.parameters": "audience=urn:kafka"}
    with node_of(tmp_path, secure, settings) as node:
        second = Console(node.console_port)
        assert second.ask("sign-on").status == 503
        secure.is_away = False
        assert second.log_in(returned=visit(second, secure)).ask("session").body["user"] == "User:alice"
        assert second.ask("sign-on").body["url"].endswith("&audience=urn%3Akafka")

        # A load balancer sends the browser to the first console: with its session, or on its way back.
        console.login = second.login
        for answer in (console.ask("topics"), console.ask("login", returned=visit(second, secure))):
            assert answer.status == 401 and "console of node 2, but node 1 has answered" in answer.body["message"]
    secure.end()


def test_a_changed_client_secret_is_tried_once_and_ends_no_session(tmp_path: Path) -> None:
    provider = Provider(tmp_path)
    provider.refresh_scope = ""
    with node_of(tmp_path, provider, {}) as node:
        console = Console(node.console_port)
        console.log_in(returned=visit(console, provider))
        provider.secret = "next"
        asked = ("cluster", "status", "-b", f"127.0.0.1:{node.ports[3]}")
        until("the status says so", lambda: not topics(console) and "oidc: it refuses" in tool(*asked).stdout)
        provider.refreshes = 0
        with open(node.file, "a") as file:
            file.write("console.oidc.client.secret=next\n")
        until("the session is refreshed", lambda: not topics(console) and provider.refreshes)
        assert provider.refused_clients == 1
    provider.end()


def test_a_provider_may_want_the_secret_in_the_form(console: Console, provider: Provider) -> None:
    provider.document = {"token_endpoint_auth_methods_supported": ["client_secret_post"]}
    until("the login works", lambda: console.ask("login", returned=visit(console, provider)).status == 200)
    provider.reset()
    until("the usual way works", lambda: console.ask("login", returned=visit(console, provider)).status == 200)


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("console.oidc.client.id=", "single sign-on needs console.oidc.client.id"),
        ("console.oidc.issuer.url=id.example.com", "console.oidc.issuer.url must begin with https://"),
        ("console.oidc.issuer.url=http://0.0.0.0:1", "console.oidc.plaintext.passwords=true"),
        ("sasl.oauthbearer.expected.issuer=", "sasl.oauthbearer.expected.issuer"),
        ("console.oidc.redirect.url=https://kafka.example.com/callback", "end with a slash"),
        ("console.oidc.authorization.parameters=state=1", "cannot set state"),
        ("sasl.enabled.mechanisms=PLAIN", "needs a listener with OAUTHBEARER"),
    ],
)
def test_wrong_settings_are_named(
    tmp_path: Path, running: tuple[AccessNode, Provider], setting: str, message: str
) -> None:
    file = tmp_path / "server.properties"
    file.write_text(f"{Path(running[0].file).read_text()}{setting}\n")
    checked = tool("config", "check", file)
    assert checked.returncode != 0 and message in checked.stdout + checked.stderr, checked
