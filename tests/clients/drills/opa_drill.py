"""Open Policy Agent is away, or decides for Apache Kafka too. See scripts/drill opa."""

import argparse
import difflib
import json
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer

from support import acl_cases, apache_kafka
from support.acl_matrix import Matrix
from support.directory_users import TOPIC, Librdkafka, writers_of
from support.node import KAFKA, VLTAVA, Configured, free_ports
from support.opa import Opa, node_of

PLUG_IN = (
    "org.openpolicyagent.kafka:opa-authorizer:1.5.1",
    "com.google.guava:guava:33.4.8-jre",
    "com.fasterxml.jackson.module:jackson-module-scala_2.13:2.21.7",
)
# Its users are some that the matrix of ACLs has passwords for.
COMPARED = """package kafka.authz

user := input.requestContext.principal.name
resource := input.action.resourcePattern

allow if user == "anyone"
allow if { user == "Produce-exact"; endswith(resource.name, "-here") }
allow if { user == "Produce-all"; input.action.operation in {"DESCRIBE", "DESCRIBE_CONFIGS", "READ"} }
allow if { user == "Produce-host"; resource.resourceType != "CLUSTER"; input.requestContext.listenerName == "CLIENTS" }
"""
COMPARED_USERS = ["shunned", "Produce-exact", "Produce-all", "Produce-host", "anyone"]


def outage(folder: Path, stack: ExitStack, seconds: float) -> str:
    """OPA hangs for half of the time, and is down for the rest. Returns a line for the report."""
    opa = stack.enter_context(Opa(folder / "opa"))
    node = stack.enter_context(node_of(folder, opa.settings()))
    node.web("admin").create(TOPIC)
    opa.grant("alice", TOPIC)
    opa.grant("carol", TOPIC)
    writers = writers_of(node, "alice", stack)
    consumer = Consumer(
        Librdkafka(node, "alice", "alice-secret").settings | {"group.id": TOPIC, "auto.offset.reset": "earliest"}
    )
    stack.enter_context(closing(consumer)).subscribe([TOPIC])

    def read() -> str:
        message = consumer.poll(60)
        assert message and not message.error(), "the consumer has stopped"
        return (message.value() or b"").decode().strip('"')

    assert [read() for _ in writers] == ["first"] * len(writers)
    outcomes: dict[str, str] = {}
    newcomers: list[Producer] = []
    waits: list[float] = []
    for fail in (opa.hang, opa.kill):
        fail()
        for name in ("bob", "carol") if not newcomers else ():
            newcomers.append(Producer(Librdkafka(node, name, f"{name}-secret").settings | {"message.timeout.ms": 0}))
            newcomers[-1].produce(TOPIC, name, on_delivery=lambda e, _, name=name: outcomes.update({name: str(e)}))
        end = time.monotonic() + seconds / 2
        while time.monotonic() < end:
            for kind, writer in (writers | {"connection": Librdkafka(node, "alice", "alice-secret")}).items():
                value, began = f"{kind}-{len(waits)}", time.monotonic()
                assert writer.write(value) == "written", kind
                waits.append(time.monotonic() - began)
                assert read() == value
            assert all(newcomer.flush(0.25) == 1 for newcomer in newcomers), outcomes
    stack.enter_context(opa)
    assert all(newcomer.flush(60) == 0 for newcomer in newcomers)
    assert outcomes["carol"] == "None" and "AUTHORIZATION_FAILED" in outcomes["bob"], outcomes
    assert read() == "carol"

    opa.grant("alice")
    began = time.monotonic()
    for kind, writer in writers.items():
        while (outcome := writer.write("late")) == "written":
            assert time.monotonic() < began + 60, f"{kind} still writes"
            time.sleep(0.5)
        assert outcome == "denied", (kind, outcome)
    revoked = f"a changed policy has reached all clients after {time.monotonic() - began:.0f} s"
    return f"{len(waits)} records were read once and in order; the longest waited {max(waits):.1f} s; {revoked}"


def answers(folder: Path, is_kafka: bool) -> tuple[Matrix, set[str]]:
    """The responses of a node to all requests of COMPARED_USERS, and the questions that it has asked."""
    with ExitStack() as stack:
        folder.mkdir()
        opa, ports = stack.enter_context(Opa(folder / "opa", COMPARED)), free_ports(2)
        # Without a cache each question shows in the log, and the plug-in's short key does no harm.
        settings = acl_cases.settings(*ports) | opa.settings() | {"opa.authorizer.cache.expire.after.seconds": 0}
        node, program = Configured(folder / "node", settings), KAFKA if is_kafka else VLTAVA
        node.kafka = apache_kafka.Jvm(more=PLUG_IN)
        node.format(program=program)
        stack.callback(node.end)
        node.start(*ports, program=program)
        matrix = Matrix(*ports)
        matrix.cases = lambda _: []  # type: ignore[assignment,method-assign]
        matrix.prepare()
        # The plug-in fails on these.
        apis = sorted({request.api for request in matrix.requests if not request.api.endswith("Acls")})
        for user in COMPARED_USERS:
            matrix.ask(apis, user, user)
        return matrix, set(map(shown, opa.inputs()))


def shown(question: Any) -> str:
    """An input without the parts that differ from run to run."""
    context, resource = question["requestContext"], question["action"]["resourcePattern"]
    del context["connectionId"], context["header"]["name"]["correlationId"]
    if resource["resourceType"] == "DELEGATION_TOKEN":
        del resource["name"]
    return json.dumps(question, sort_keys=True)


def compare(folder: Path) -> None:
    theirs, their_inputs = answers(folder / "kafka", True)
    ours, our_inputs = answers(folder / "vltava", False)
    count = sum(len(by_user) for by_listener in ours.answers.values() for by_user in by_listener.values())
    lines = [matrix.text().splitlines() for matrix in (theirs, ours)]
    print(*difflib.unified_diff(lines[0], lines[1], "Kafka", "Vltava", lineterm=""), sep="\n")
    for side, only in (("Kafka", their_inputs - our_inputs), ("Vltava", our_inputs - their_inputs)):
        for line in sorted(only):
            print(f"only {side} asks {line}")
    print(f"{count} requests; {len(their_inputs & our_inputs)} of Kafka's {len(their_inputs)} inputs are the same")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("drill", choices=["outage", "compare"])
    parser.add_argument("--seconds", type=float, default=300, help="the length of the outage")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        if options.drill == "compare":
            compare(Path(folder))
        else:
            print(f"away for {options.seconds:.0f} s: {outage(Path(folder), stack, options.seconds)}")


if __name__ == "__main__":
    main()
