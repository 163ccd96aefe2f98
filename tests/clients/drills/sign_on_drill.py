"""A browser logs in to the console at a real Keycloak. See scripts/drill sign-on."""

import json
import os
import signal
import subprocess
import tarfile
import tempfile
import urllib.request
from contextlib import suppress
from pathlib import Path
from typing import Any, Self
from urllib.parse import urlencode

from selenium.webdriver.common.by import By

from support import apache_kafka
from support.access import AccessNode, Console
from support.browser import Browser
from support.node import Process, free_ports, until
from support.web import Web

RELEASE = "26.4.7"
REALM, CLIENT, SECRET, AUDIENCE = "shop", "console", "client-secret", "kafka"
MODULE = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;"
START_SECONDS = 600


def archive() -> Path:
    file = apache_kafka.CACHE / f"keycloak-quarkus-dist-{RELEASE}.tar.gz"
    if not file.exists():
        artifact = f"org.keycloak:keycloak-quarkus-dist:{RELEASE}:tar.gz"
        apache_kafka.maven("dependency:copy", f"-Dartifact={artifact}", f"-DoutputDirectory={file.parent}")
    return file


def realm(console_url: str) -> dict[str, Any]:
    """A realm with the console as its client, and with carol in the group payments."""

    def mapper(kind: str, config: dict[str, str]) -> dict[str, Any]:
        config |= {"access.token.claim": "true"}
        return {"name": kind, "protocol": "openid-connect", "protocolMapper": f"oidc-{kind}-mapper", "config": config}

    mappers = [
        mapper("audience", {"included.custom.audience": AUDIENCE}),
        mapper("group-membership", {"claim.name": "groups", "full.path": "false"}),
    ]
    client = {"clientId": CLIENT, "secret": SECRET, "redirectUris": [console_url], "protocolMappers": mappers}
    carol = {"id": "carol", "username": "carol", "enabled": True, "groups": ["payments"]}
    carol |= {"firstName": "Carol", "lastName": "Smith", "email": "carol@example.com"}
    carol |= {"credentials": [{"type": "password", "value": "carol-secret"}]}
    return {"realm": REALM, "enabled": True, "clients": [client], "groups": [{"name": "payments"}], "users": [carol]}


class Keycloak(Process):
    """A server that listens only on this machine, and joins no cluster."""

    def __init__(self, folder: Path, console_url: str) -> None:
        with tarfile.open(archive()) as packed:
            packed.extractall(folder)
        self.home, (self.port,) = folder / f"keycloak-{RELEASE}", free_ports(1)
        self.url = f"http://127.0.0.1:{self.port}"
        self.issuer = f"{self.url}/realms/{REALM}"
        (self.home / "data/import").mkdir(parents=True)
        (self.home / f"data/import/{REALM}-realm.json").write_text(json.dumps(realm(console_url)))

    def __enter__(self) -> Self:
        command = [str(self.home / "bin/kc.sh"), "start-dev", "--import-realm", "--cache=local"]
        command += ["--http-host=127.0.0.1", f"--http-port={self.port}"]
        admin = {"KC_BOOTSTRAP_ADMIN_USERNAME": "admin", "KC_BOOTSTRAP_ADMIN_PASSWORD": "admin"}
        quick = {"JAVA_OPTS_APPEND": "-XX:TieredStopAtLevel=1"}
        with open(self.home / "log", "w") as log:
            environment = os.environ | admin | quick
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=environment, process_group=0)
        try:
            until("Keycloak answers", self.answers, START_SECONDS)
        except BaseException:
            self.end()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def kill(self) -> None:
        """Java runs as a child of the start script."""
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    def answers(self) -> bool:
        assert self.is_running(), (self.home / "log").read_text()
        with suppress(OSError):
            return bool(self.admin())
        return False

    def admin(self) -> Web:
        form = urlencode({"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": "admin"})
        with urllib.request.urlopen(f"{self.url}/realms/master/protocol/openid-connect/token", form.encode()) as answer:
            web = Web(self.port)
            web.login = {"Authorization": f"Bearer {json.load(answer)['access_token']}"}
            return web

    def change(self, method: str, path: str, body: Any = None) -> Any:
        answer = self.admin().call(method, f"/admin/realms/{REALM}/{path}", body)
        assert answer.status < 300, answer
        return answer.body


def node_of(folder: Path, issuer: str, console_port: int) -> AccessNode:
    keys = f"{issuer}/protocol/openid-connect/certs"
    settings: dict[str, Any] = {
        "listener.name.users.oauthbearer.sasl.jaas.config": MODULE,
        "sasl.oauthbearer.jwks.endpoint.url": keys,
        "sasl.oauthbearer.allowed.urls": keys,
        "sasl.oauthbearer.expected.issuer": issuer,
        "sasl.oauthbearer.expected.audience": AUDIENCE,
        "sasl.oauthbearer.sub.claim.name": "preferred_username",
        "sasl.oauthbearer.groups.claim.name": "groups",
        "authorizer.groups.enable": "true",
        "console.listener": f"127.0.0.1:{console_port}",
        "console.oidc.issuer.url": issuer,
        "console.oidc.client.id": CLIENT,
        "console.oidc.client.secret": SECRET,
        "console.oidc.redirect.url": f"http://127.0.0.1:{console_port}/",
        "console.oidc.refresh.interval.ms": 1000,
    }
    node = AccessNode(folder, "PLAIN,OAUTHBEARER", **settings)
    node.ports[2] = node.console_port = console_port
    return node


def sign_on(browser: Browser) -> None:
    browser.button("Log in with single sign-on").click()
    browser.shows("Sign in to your account", "body")
    browser.find("[name=username]").send_keys("carol")
    browser.find("[name=password]").send_keys("carol-secret")
    browser.find("[name=login]").click()
    browser.shows("User:carol", "#top")


def visit(browser: Browser, keycloak: Keycloak) -> None:
    browser.open("topics")
    sign_on(browser)
    browser.shows("orders")
    print("A login at Keycloak leads back to the page, with the rights of the user's group.")

    browser.button("Log out", "header").click()
    browser.shows("You have left the console.")
    browser.find("Log out at the identity provider too", By.LINK_TEXT).click()
    browser.shows("out", "body")
    for confirmation in browser.driver.find_elements(By.NAME, "confirmLogout"):
        confirmation.click()
    browser.open("topics")
    sign_on(browser)
    browser.shows("orders")
    print("After a logout at both, Keycloak asks for the password again.")

    (group,) = keycloak.change("GET", "users/carol/groups")
    keycloak.change("DELETE", f"users/carol/groups/{group['id']}")
    browser.shows("no topics that you may see")
    print("The open page loses the topic when its user leaves the group.")

    keycloak.change("PUT", "users/carol", {"enabled": False})
    browser.shows("The identity provider has ended your session.")
    print("The open page ends when its user is disabled.")


def main() -> None:
    (port,) = free_ports(1)
    with (
        tempfile.TemporaryDirectory() as folder,
        Keycloak(Path(folder), f"http://127.0.0.1:{port}/") as keycloak,
        node_of(Path(folder), keycloak.issuer, port) as node,
        Browser() as browser,
    ):
        node.web("admin").create("orders")
        node.acl("", "DESCRIBE", "orders", principal="Group:payments")
        until("the node sees the provider", lambda: Console(port).ask("sign-on").status == 200)
        browser.url = f"http://127.0.0.1:{port}"
        visit(browser, keycloak)


if __name__ == "__main__":
    main()
