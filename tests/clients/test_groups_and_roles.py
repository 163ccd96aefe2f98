"""ACLs for groups and roles, with groups from tokens and certificates."""

import json
import socket
import struct
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer

from support import TOP
from support.access import TOKENS, AccessNode, Console, token
from support.node import Server, free_ports, until, write_properties
from support.web import Web, tool

STORES = TOP / "src/network/tls/tests/stores"
MECHANISMS = "PLAIN,SCRAM-SHA-256,OAUTHBEARER"
ENABLE = "authorizer.groups.enable"
SETTINGS: dict[str, Any] = {
    ENABLE: "true",
    "sasl.oauthbearer.groups.claim.name": "groups",
    "audit.log.topic": "audit",
    "audit.log.events": "all",
    "delegation.token.secret.key": "secret",
}
METADATA, SASL_HANDSHAKE, SASL_AUTHENTICATE = 3, 17, 36
DENIED = KafkaError.TOPIC_AUTHORIZATION_FAILED


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AccessNode]:
    with AccessNode(tmp_path_factory.mktemp("groups"), MECHANISMS, **SETTINGS) as started:
        yield started


def run(node: AccessNode, line: str) -> subprocess.CompletedProcess[str]:
    """Runs a tool as a super user."""
    return tool(*line.split(), f"--bootstrap-server=127.0.0.1:{node.ports[3]}")


def admin(node: AccessNode, line: str) -> str:
    done = run(node, line)
    assert done.returncode == 0, done
    return done.stdout


def run_as(directory: Path, port: int, user: str, groups: str, line: str) -> subprocess.CompletedProcess[str]:
    claims = f'unsecuredLoginStringClaim_sub="{user}" unsecuredLoginStringClaim_groups="{groups}";'
    login = {"sasl.mechanism": "OAUTHBEARER", "sasl.jaas.config": f"{TOKENS.split()[0]} required {claims}"}
    write_properties(file := directory / "client.properties", {"security.protocol": "SASL_PLAINTEXT"} | login)
    return tool(*line.split(), f"--bootstrap-server=127.0.0.1:{port}", f"--command-config={file}")


def web(node: AccessNode, user: str, groups: object, **claims: Any) -> Web:
    client = Web(node.registry_port)
    client.login = {"Authorization": f"Bearer {token(user, 600, groups=groups, **claims)}"}
    return client


def producer(node: AccessNode, user: str, groups: list[str], **more: Any) -> Producer:
    def fetch(_: str) -> tuple[str, float]:
        return token(user, 600, groups=groups), time.time() + 600

    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "oauth_cb": fetch}
    return Producer({"bootstrap.servers": f"127.0.0.1:{node.port}"} | login | more)


def write(client: Producer, topic: str) -> int:
    """The error code of writing one record."""
    errors: list[KafkaError | None] = []
    try:
        client.produce(topic, b"1", on_delivery=lambda error, _: errors.append(error))
    except KafkaException as known:
        # The producer's own thread may have learnt already that the topic is denied.
        errors.append(known.args[0])
    assert client.flush(60) == 0
    return int(errors[0].code()) if errors[0] else 0


def test_groups_and_roles_allow_and_any_denial_wins(node: AccessNode) -> None:
    admin(node, "topics --create --topic pay.in")
    admin(
        node,
        "acls --add --allow-principal Role:payer --preset DeveloperWrite --topic pay. --resource-pattern-type prefixed",
    )
    admin(node, "acls --add --role payer --allow-principal Group:/staff/pay")
    admin(node, "acls --add --deny-principal Group:guests --operation Write --topic pay.in")
    member = producer(node, "ann", ["/staff/pay"], **{"enable.idempotence": True})
    assert write(member, "pay.in") == 0
    assert write(producer(node, "ann", ["/staff"]), "pay.in") == DENIED
    assert write(producer(node, "ann", ["/staff/pay", "guests"]), "pay.in") == DENIED

    why = "why acl User:ann Write topic:pay.in"
    assert "through Role:payer of Group:/staff/pay" in admin(node, f"{why} --member-of /staff/pay")
    assert "through Group:guests" in run(node, f"{why} --member-of /staff/pay --member-of guests").stdout
    assert "but may if its login has Group:/staff/pay" in run(node, why).stdout

    def is_audited() -> bool:
        lines = run(node, "console-consumer --topic audit --partition 0 --offset earliest --timeout-ms 500").stdout
        events = [json.loads(line) for line in lines.splitlines()]
        writes = {(one["result"], one.get("through")) for one in events if one.get("operation") == "WRITE"}
        wanted = {("allowed", "Role:payer of Group:/staff/pay"), ("denied", "Group:guests")}
        return wanted <= writes and any(one.get("groups") == "Group:/staff/pay, Group:guests" for one in events)

    until("the audit log names the groups", is_audited)
    open_connection = producer(node, "ann", ["/staff/pay"])
    assert write(open_connection, "pay.in") == 0
    admin(node, "acls --remove --force --role payer --allow-principal Group:/staff/pay")
    assert write(open_connection, "pay.in") == DENIED


def test_only_who_may_change_acls_can_grant_a_role(node: AccessNode, tmp_path: Path) -> None:
    admin(node, "acls --add --allow-principal Role:root --preset SystemAdmin")
    admin(node, "acls --add --allow-principal User:eve --topic *")
    node.acl("eve", "ALL", "/roles/", pattern_type="PREFIXED")
    admin(node, "acls --add --allow-principal User:eve --operation CreateTokens --user-principal Role:root")
    admin(node, "acls --add --allow-principal Group:owners --preset UserAdmin")
    grant = "acls --add --role root --allow-principal User:eve"
    assert "ClusterAuthorizationException" in run_as(tmp_path, node.port, "eve", "root,Role:root", grant).stdout
    create = "delegation-tokens --create --max-life-time-period -1 --owner-principal Role:root"
    refused = run_as(tmp_path, node.port, "eve", "", create)
    assert "InvalidPrincipalType" in refused.stdout + refused.stderr
    assert run_as(tmp_path, node.port, "olga", "owners", grant).returncode == 0
    assert "User:eve" in run_as(tmp_path, node.port, "eve", "", "acls --list --role root").stdout


def test_a_new_login_on_an_open_connection_changes_the_groups(node: AccessNode) -> None:
    admin(node, "topics --create --topic shifts")
    admin(node, "acls --add --allow-principal Group:day --producer --topic shifts")
    with socket.create_connection(("127.0.0.1", node.port), 60) as connection:

        def ask(key: int, body: bytes) -> bytes:
            request = struct.pack(">hhih", key, 1, 1, -1) + body
            connection.sendall(struct.pack(">i", len(request)) + request)
            with connection.makefile("rb") as stream:
                return stream.read(int.from_bytes(stream.read(4)))[4:]

        for group, code in (("day", 0), ("night", DENIED), ("day", 0)):
            until("a login may begin", lambda: ask(SASL_HANDSHAKE, b"\0\x0bOAUTHBEARER")[:2] == b"\0\0")
            message = f"n,,\1auth=Bearer {token('dan', 600, groups=[group])}\1\1".encode()
            assert ask(SASL_AUTHENTICATE, struct.pack(">i", len(message)) + message)[:2] == b"\0\0"
            assert struct.pack(">h", code) + b"\0\6shifts" in ask(METADATA, b"\0\0\0\1\0\6shifts")


def test_http_never_mixes_the_groups_of_two_logins(node: AccessNode) -> None:
    node.web("admin").create("wages")
    admin(node, "acls --add --allow-principal Group:hr --preset ResourceOwner --topic wages --group wages")
    inside, outside = web(node, "hal", ["hr"]), web(node, "hal", "it, ops")
    schema, records = {"schema": '"int"'}, {"records": [{"value": 1}]}
    for client, status in [(inside, 200), (outside, 403)] * 2:
        assert client.call("GET", "/topics/wages").status == status
        assert client.call("POST", "/subjects/wages-value/versions", schema).status == status
        console = Console(node.console_port).log_in(token=client.login["Authorization"].split()[1])
        assert console.ask("messages", topic="wages", **{"from": "oldest"}).status == status
    inside.ok("POST", "/topics/wages", records, "json")
    url = inside.ok("POST", "/consumers/wages", {"format": "json", "auto.offset.reset": "earliest"})["base_uri"]
    inside.ok("POST", f"{url}/subscription", {"topics": ["wages"]})
    assert outside.call("GET", f"{url}/records").status == 403
    renewed = web(node, "hal", ["hr"], serial=2)
    until("a newer token with the same groups reads", lambda: renewed.ok("GET", f"{url}/records"))
    outside.ok("DELETE", url)


def test_a_token_whose_groups_cannot_be_read_is_refused(node: AccessNode) -> None:
    assert web(node, "tom", None).call("GET", "/subjects").status == 200
    for groups in (7, ["a", 7], {"a": "b"}, [str(number) for number in range(1001)], ["x" * 513]):
        assert web(node, "tom", groups).call("GET", "/subjects").status == 401
    assert web(node, "tom", None, _claim_names={"groups": "src1"}).call("GET", "/subjects").status == 401
    assert "only a link" in Path(f"{node.file}.log").read_text()


def test_a_delegation_token_has_roles_and_is_no_way_round_a_denial(node: AccessNode, tmp_path: Path) -> None:
    for topic in ("jobs.open", "jobs.closed"):
        admin(node, f"topics --create --topic {topic}")
        admin(node, f"acls --add --allow-principal Role:jobs --producer --topic {topic}")
    admin(node, "acls --add --role jobs --allow-principal User:tim")
    admin(node, "acls --add --deny-principal Group:temps --operation Write --topic jobs.closed")
    made = run_as(tmp_path, node.port, "tim", "temps", "delegation-tokens --create --max-life-time-period -1")
    name, secret = made.stdout.strip().splitlines()[-1].split()[:2]
    module = "org.apache.kafka.common.security.scram.ScramLoginModule required"
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256"}
    login["sasl.jaas.config"] = f'{module} username="{name}" password="{secret}" tokenauth="true";'
    write_properties(file := tmp_path / "token.properties", login)
    where = [f"--bootstrap-server=127.0.0.1:{node.port}", f"--command-config={file}", "--sync"]
    assert tool("console-producer", *where, "--topic=jobs.open", given="1\n").returncode == 0
    assert "TopicAuthorization" in tool("console-producer", *where, "--topic=jobs.closed", given="1\n").stderr


def test_without_the_setting_these_acls_do_nothing(tmp_path: Path) -> None:
    claim = {"sasl.oauthbearer.groups.claim.name": "$.realm['a.b'].roles"}
    with AccessNode(tmp_path, MECHANISMS, **claim) as node:
        admin(node, "topics --create --topic old")
        admin(node, "acls --add --allow-principal Group:old --allow-principal Role:old --topic old")
        admin(node, "acls --add --role old --allow-principal User:ron")
        clients = [web(node, "ann", None, realm={"a.b": {"roles": ["old"]}}), web(node, "ron", None)]
        assert [client.call("GET", "/topics/old").status for client in clients] == [403, 403]
        assert ENABLE in run(node, "why acl User:ann Read topic:old --member-of old").stdout
        node.stop()
        with open(node.file, "a") as file:
            file.write(f"{ENABLE}=true\n")
        node.start(*node.ports)
        until("they count", lambda: all(client.call("GET", "/topics/old").status == 200 for client in clients))


def broker(stack: ExitStack, directory: Path, node: AccessNode, id_: int, **more: Any) -> tuple[Server, int, int]:
    """A broker beside `node`, with the ports of its listeners for tokens and for certificates. It is not started."""
    users, certified, nodes = free_ports(3)
    settings = dict(line.split("=", 1) for line in Path(node.file).read_text().splitlines())
    for key in ("log.dirs", "schema.registry.listener", "console.listener"):
        del settings[key]
    settings["listener.security.protocol.map"] += ",TLS:SSL"
    own = {
        "process.roles": "broker",
        "node.id": id_,
        "listeners": f"USERS://127.0.0.1:{users},TLS://127.0.0.1:{certified},NODES://127.0.0.1:{nodes}",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": STORES / "node.pem",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": STORES / "house.pem",
        "ssl.client.auth": "required",
        "ssl.groups.attribute": "OU",
    }
    server = Server(str(directory / str(id_)), **settings | own | more)
    stack.callback(server.end)
    return server, users, certified


def test_groups_reach_the_controller_and_no_node_ignores_a_denial(tmp_path: Path) -> None:
    with ExitStack() as stack:
        settings = {key: value for key, value in SETTINGS.items() if not key.startswith("audit")}
        node = stack.enter_context(AccessNode(tmp_path, MECHANISMS, **settings))
        second, users, certified = broker(stack, tmp_path, node, 2)
        admin(node, "acls --add --allow-principal Group:Tests --preset ResourceOwner --topic made --topic signed")
        second.start(users, certified)
        assert run_as(tmp_path, users, "ann", "other", "topics --create --topic made").returncode == 1
        assert run_as(tmp_path, users, "ann", "Tests", "topics --create --topic made").returncode == 0
        admin(node, "topics --create --topic signed --replica-assignment 2")
        for name, code in (("other.pem", 0), ("client.pem", DENIED)):
            tls = dict.fromkeys(("ssl.certificate.location", "ssl.key.location"), str(STORES / name))
            tls |= {"ssl.ca.location": str(STORES / "house.pem"), "ssl.endpoint.identification.algorithm": "none"}
            client = Producer({"bootstrap.servers": f"127.0.0.1:{certified}", "security.protocol": "SSL"} | tls)
            assert write(client, "signed") == code

        unaware, port, _ = broker(stack, tmp_path, node, 3, **{ENABLE: "false"})
        unaware.start(port).stop()
        denial = "acls --add --deny-principal Group:guests --topic made"
        assert "would not hold on broker 3" in run_as(tmp_path, users, "admin", "", denial).stdout
        assert tool("cluster", "unregister", "--id=3", f"--bootstrap-server=127.0.0.1:{node.ports[3]}").returncode == 0
        assert run_as(tmp_path, users, "admin", "", denial).returncode == 0
        unaware.start()
        until("the broker is refused", lambda: "would ignore their denials" in Path(f"{node.file}.log").read_text())
        checked = tool("takeover", "check", second.file, "--back")
        assert checked.returncode == 1, checked
        assert "the ACLs of Group:guests: Kafka knows no groups or roles, and would ignore" in checked.stdout
