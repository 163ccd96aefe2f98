"""The sync of a mirror between clusters with an authorizer. Its users have only the rights that the docs name."""

import subprocess
from pathlib import Path

from confluent_kafka import Producer, TopicPartition

from drills.mirror_cluster import TIMEOUT, Link, Region, Stage, output_of, stage_in
from support.crash_txn import client
from support.node import binary, write_properties

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
# The test itself is anonymous, and may do all. The link's user and its owner come in by the listener LINK.
GUARDED = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "listener.security.protocol.map": "BROKER:PLAINTEXT,LINK:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.link.plain.sasl.jaas.config": f'{PLAIN} user_link="link-secret" user_owner="owner-secret";',
}
COPIER = {
    "mirror.sync.interval.ms": 100,
    "mirror.topics.include": "orders",
    "mirror.acls.include": "orders",
    "mirror.quotas.enable": "true",
}
TOPIC, GROUP, CLUSTER = "--topic orders", "--group readers", "--cluster"


def login(user: str) -> dict[str, str]:
    jaas = f'{PLAIN} username="{user}" password="{user}-secret";'
    return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": jaas}


def tool(cluster: Region, line: str) -> str:
    name, *arguments = line.split()
    return output_of(binary(), name, "--bootstrap-server", cluster.address, *arguments)


def allow(cluster: Region, user: str, resource: str, *operations: str) -> None:
    named = " ".join(f"--operation {operation}" for operation in operations)
    tool(cluster, f"acls --add --allow-principal User:{user} {resource} {named}")

    def is_known() -> bool:
        listed = tool(cluster, f"acls --list {resource}").replace("_", "")
        return all(f"User:{user}, host=*, operation={one.upper()}," in listed for one in operations)

    cluster.stage.until(f"{user} has the rights", is_known)


def commit(cluster: Region, offset: int) -> None:
    with cluster.asker("readers") as asker:
        asker.commit(offsets=[TopicPartition("orders", 0, offset)], asynchronous=False)


class OwnedLink(Link):
    """A link whose commands come from the user `owner`."""

    def command(self, *arguments: str) -> list[str]:
        file = self.destination.directory / "owner.properties"
        write_properties(file, login("owner"))
        where = ["--bootstrap-server", self.destination.link_address, "--command-config", str(file)]
        return [binary(), "cluster-mirrors", *where, "--mirror", self.name, *arguments]

    def await_problems(self, **wanted: tuple[str, ...]) -> None:
        """Waits until just these parts of the sync fail, each with a text that has the given words."""
        found: dict[str, str] = {}

        def holds() -> bool:
            parts = self.ask("--describe")["mirrors"][0]["copier"]["parts"]
            found.clear()
            found.update({name: part["problem"] for name, part in parts.items() if part["problem"]})
            is_whole = len(parts) == 5 and found.keys() == wanted.keys()
            return is_whole and all(word in found[name] for name, words in wanted.items() for word in words)

        try:
            self.source.stage.until(f"the copier's problems are {wanted}", holds, 15)
        except AssertionError as failure:
            failure.add_note(f"They are {found}.")
            raise


def filled_source(stage: Stage) -> Region:
    source = Region(stage, "source").format(more={1: GUARDED}).start()
    source.create("orders", 1)
    producer = Producer(client(source.address))
    for number in range(10):
        producer.produce("orders", b"%d" % number)
    assert producer.flush(TIMEOUT) == 0
    commit(source, 4)
    tool(source, f"configs --alter {TOPIC} --add-config segment.ms=7654321")
    tool(source, "configs --alter --user shop --add-config producer_byte_rate=123456")
    allow(source, "shop", TOPIC, "Write")
    return source


def test_the_copier_needs_the_rights_that_the_docs_name_and_no_others(tmp_path: Path) -> None:
    with stage_in(tmp_path) as stage:
        source = filled_source(stage)
        destination = Region(stage, "destination").format(more={1: GUARDED}).start()

        def arrived() -> tuple[bool, bool, bool]:
            acls, quotas = tool(destination, "acls --list"), tool(destination, "configs --describe --user shop")
            return "User:shop" in acls, "123456" in quotas, destination.committed("readers", "orders", 1) == [4]

        # The rights for records and settings. The other parts name the cluster that refuses them.
        allow(source, "link", TOPIC, "Read", "Describe", "DescribeConfigs")
        allow(destination, "owner", CLUSTER, "DescribeConfigs", "AlterConfigs")
        allow(destination, "owner", TOPIC, "Create", "AlterConfigs")
        link = OwnedLink("east", source, destination).configure("--create", login("link") | COPIER)
        link.until("orders", "the records arrive", lambda found: found[0]["destination_offset"] == 10)
        there, here = "At the source", "In this cluster"
        link.await_problems(acls=(there,), quotas=(there,), groups=(here,))
        stage.until("the setting arrives", lambda: "7654321" in tool(destination, f"configs --describe {TOPIC}"))
        assert arrived() == (False, False, False)

        # A graceful stop would leave the groups behind that the link cannot see.
        assert subprocess.run(link.command("--stop", "--timeout", "1"), capture_output=True, check=False).returncode
        stage.until("the stop waits", lambda: "may not describe all groups" in str(link.ask("--describe")))
        link.ask("--resume")

        for cluster in (source, destination):
            cluster.create("prepared", 1)
        allow(source, "link", "--topic prepared", "Read", "DescribeConfigs")
        start = Link.command(link, "--start", "--topics", "prepared")
        done = subprocess.run(start, capture_output=True, text=True, check=False)
        assert "needs DescribeConfigs on the source cluster" in done.stdout + done.stderr

        # The link's user sees all, but the link gives its owner no right.
        allow(source, "link", CLUSTER, "Describe", "DescribeConfigs")
        allow(source, "link", GROUP, "Describe")
        allow(destination, "owner", TOPIC, "Read")
        link.await_problems(acls=(here,), groups=(here, "readers"))
        stage.until("only the quota arrives", lambda: arrived() == (False, True, False))

        allow(destination, "owner", CLUSTER, "Alter")
        allow(destination, "owner", GROUP, "Read")
        link.await_problems()
        stage.until("all arrives", lambda: all(arrived()))

        # After a failover, the link could not keep the producers out of the source.
        def check() -> subprocess.CompletedProcess[str]:
            where = ["-b", destination.address, "--source-server", source.address, "--mirror", "east"]
            return subprocess.run([binary(), "link", "check", *where], capture_output=True, text=True, check=False)

        refused = check()
        assert refused.returncode == 1 and "may not fence" in refused.stdout, refused
        allow(source, "link", TOPIC, "AlterConfigs")
        assert "fence" not in check().stdout

        commit(source, 7)
        assert link.stop("orders", "--no-fence")["in_order"]
        assert destination.committed("readers", "orders", 1) == [7]
