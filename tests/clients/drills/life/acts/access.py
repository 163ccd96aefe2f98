"""Acts that give and take rights. A calm period tries each right out, as the user `guest` or `visitor`."""

import re
from collections.abc import Callable
from functools import partial

from drills.life.desk import NotNow
from drills.life.operators import Operator, Outcome, act
from drills.life.rules import Finding, Rule
from drills.life.settings import SCRAM, jaas
from drills.life.site import Site


def need_logins(operator: Operator) -> Site:
    if not operator.world.plan.has_logins:
        raise NotNow
    return operator.world.main


def may_read(site: Site, topic: str) -> bool:
    try:
        site.view.values(topic, "guest")
    except PermissionError:
        return False
    return True


def logs_in(site: Site, login: str) -> bool:
    connection = ["--bootstrap-server", site.address, "--command-config", site.write_login("trial", login)]
    said = site.tool("topics", "--list", connection=connection)
    if not said.is_done and "uthentication" not in said.text:
        raise Finding(Rule.REFUSED, "vltava topics", said.text)
    return said.is_done


def set_right(operator: Operator, topic: str, is_given: bool, change: Callable[[], Outcome]) -> None:
    read = partial(may_read, operator.world.main, topic)
    operator.set_fact(f"the right to read {topic}", is_given, read, change, Rule.ACCESS)


@act("acls", is_ordinary=True)
def change_right(operator: Operator) -> None:
    need_logins(operator)
    topic, is_given = operator.topic().name, operator.dice.random() < 0.5
    words = ["--allow-principal", "User:guest", "--operation", "Read", "--topic", topic]
    words += ["--add"] if is_given else ["--remove", "--force"]
    set_right(operator, topic, is_given, partial(operator.give, "acls", *words))


PASSWORDS = ["first", "second"]


def set_password(operator: Operator, password: str | None, change: Callable[[], Outcome]) -> None:
    def read() -> list[str]:
        return [it for it in PASSWORDS if logs_in(operator.world.main, jaas("visitor", it))]

    operator.set_fact("the passwords of visitor", [password] if password else [], read, change, Rule.ACCESS)


@act("configs")
def change_password(operator: Operator) -> None:
    need_logins(operator)
    password = operator.dice.choice([*PASSWORDS, None])
    words = ["--add-config", f"{SCRAM}=[password={password}]"] if password else ["--delete-config", SCRAM]
    set_password(operator, password, partial(operator.give, "configs", "--alter", "--user", "visitor", *words))


@act("delegation-tokens")
def use_token(operator: Operator) -> None:
    """Creates a delegation token, and perhaps ends it."""
    site = need_logins(operator)
    said = site.tool("delegation-tokens", "--create", "--max-life-time-period", -1)
    if not (found := re.search(r"^(\S{22})\s+(\S{80,})\s", said.text, re.MULTILINE)):
        raise NotNow
    token, secret = found.groups()
    is_kept = operator.dice.random() < 0.5
    words = ["--renew", "--renew-time-period", -1] if is_kept else ["--expire", "--expiry-time-period", -1]
    read = partial(logs_in, site, jaas(token, secret, ' tokenauth="true"'))
    change = partial(operator.give, "delegation-tokens", f"--hmac={secret}", *words)
    # Only the last token is tried, so that a calm period does not grow longer.
    with operator.world.desk.claim("tokens"):
        operator.world.desk.facts.pop("the last token", None)
        operator.set_fact("the last token", is_kept, read, change, Rule.ACCESS)
