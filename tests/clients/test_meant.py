"""A tool acts on the cluster and the names that were meant, in each spelling, and repeats no secret."""

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient

from support.node import binary, until


class Project:
    """A folder on a laptop. Those with the same parent have the same user."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(exist_ok=True)
        self.folder = folder
        self.variables = {"HOME": str(folder.parent)}

    def run(self, line: str, given: str = "", code: int = 0, **variables: str) -> subprocess.CompletedProcess[str]:
        command, known = [binary(), *line.split()], self.variables | variables
        done = subprocess.run(
            command, input=given, cwd=self.folder, env=known, capture_output=True, text=True, timeout=120, check=False
        )
        assert done.returncode == code, done
        return done

    @contextmanager
    def dev(self, options: str = "") -> Iterator["Project"]:
        command = [binary(), *f"dev --port 0 --override offsets.topic.num.partitions=1 {options}".split()]
        with (
            (self.folder / "out").open("w") as out,
            subprocess.Popen(command, cwd=self.folder, env=self.variables, stdin=subprocess.PIPE, stdout=out) as node,
        ):
            try:
                until("it serves", lambda: "--from-beginning" in self.printed() or node.poll() is not None)
                self.address = self.told("vltava is running")
                yield self
            finally:
                node.terminate()

    def printed(self) -> str:
        return (self.folder / "out").read_text()

    def told(self, what: str) -> str:
        return str(re.findall(f"(?m)^{what}: (.*)", self.printed())[0])


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    with Project(tmp_path_factory.mktemp("laptop") / "shop").dev() as project:
        project.run("console-producer --topic orders", "tea")
        project.run("console-consumer --topic orders --group billing --exit-at-end")
        project.run(f"profiles create prod {project.address} --registry {project.told('schema registry')}")
        yield project


def test_the_folder_chooses_among_projects(shop: Project) -> None:
    elsewhere = Project(shop.folder.with_name("elsewhere"))
    with Project(shop.folder.with_name("blog")).dev() as blog:
        assert "orders" not in blog.run("topics --list").stdout and "orders" in shop.run("topics --list").stdout
        assert blog.run("status").stdout != shop.run("status").stdout
        for line, code in ("topics --list", 1), ("schemas list", 2), ("status", 2):
            assert f"{blog.address}, started in {blog.folder}" in elsewhere.run(line, code=code).stderr
        blog.run(re.findall(r" (topics .*)", blog.printed())[0], VLTAVA_PROFILE="prod")
        assert "hello" not in shop.run("topics --list").stdout

        write = f'avro-console-producer -b {blog.address} --topic posts --reader-property value.schema="int"'
        assert "does not show the cluster id" in shop.run(f"{write} --profile prod", "1", code=1).stderr
        assert shop.run(write, "1").stderr == ""
        assert "posts" not in shop.run("schemas list").stdout
        assert "posts" in shop.run("schemas list", VLTAVA_BOOTSTRAP_SERVER=blog.address).stdout
        assert shop.run(f"avro-console-consumer -b {blog.address} --topic posts --exit-at-end").stdout == "1\n"

        shop.run("profiles use prod")
        assert "Using the profile prod" in elsewhere.run("topics --list").stderr
        assert "No cluster is named" in elsewhere.run("topics --list", code=1, VLTAVA_TOOLS_LIKE="kafka").stderr
        assert "Add --profile prod or -b" in blog.run("topics --list", code=1).stderr
        shop.run("profiles use --none")
    assert "does not run" in blog.run("topics --delete --topic orders", code=1).stderr
    assert "orders" in elsewhere.run("topics --list").stdout


@pytest.mark.parametrize(
    ("guess", "spelled"),
    {
        "topics list -o json": "topics --list --json",
        "topics --describe orders": "topics --describe --topic orders",
        "--profile prod topic describe -t orders -c empty": "topics --describe --topic orders --profile prod",
        "group describe billing": "consumer-groups --describe --group billing",
        "groups --describe -g billing --output=json": "consumer-groups --describe --group billing --json",
        "group list": "groups --list",
        "--profile=prod cluster cluster-id": "cluster cluster-id",
        "transactions list --profile prod": "transactions list",
        "cluster-mirrors list -o json": "cluster-mirrors --list --json",
        "help --help": "help",
    }.items(),
)
def test_a_guess_does_what_it_stands_for(shop: Project, guess: str, spelled: str) -> None:
    (shop.folder / "empty").touch()
    assert shop.run(guess).stdout == shop.run(spelled).stdout


def test_kafkas_names_take_no_guess(shop: Project) -> None:
    for line in "topics list", "topics --describe -t orders", "topics --list -b localhost":
        shop.run(line, code=1, VLTAVA_TOOLS_LIKE="kafka")
    assert "__consumer_offsets" in shop.run("topics --describe orders", VLTAVA_TOOLS_LIKE="kafka").stdout
    shop.run("profiles create short localhost,[::1],localhost:1")
    assert "localhost:9092,[::1]:9092,localhost:1" in shop.run("profiles list").stdout


def test_an_unclear_line_destroys_nothing(shop: Project) -> None:
    shop.run("topics --create --topic a-b")
    for line, cause in {
        "topics --delete --topic a-b 127.0.0.1:1": "put -b or --profile",
        "topics --delete --topic a-b prod": "put -b or --profile",
        "topics --delete --topic a-b -- -b 127.0.0.1:1": "put -b or --profile",
        "topics --delete --topic a-b \u2014profile test": "typographic dash",
        "topics --delete=false --topic a-b": "takes no value",
        "topics --delete --topic a.b,tmp.*": "matches only a dot",
        "topics delete a-b orders": "belongs to none",
    }.items():
        assert cause in shop.run(line, code=1).stderr
    assert "Deleted the topic a-b" in shop.run("topics delete a-b").stderr


def test_a_command_that_changes_something_names_its_profile(shop: Project) -> None:
    read = "console-consumer --topic orders --exit-at-end"
    for line, code in (
        (f"{read} --group billing", 0),
        (f"{read} --command-property group.id=billing", 0),
        ("undo history", 1),
    ):
        assert "Using the profile prod" in shop.run(line, code=code, VLTAVA_PROFILE="prod").stderr
    assert "Using" not in shop.run(read, VLTAVA_PROFILE="prod").stderr


def test_a_profile_gives_its_authority_to_its_registry(tmp_path: Path) -> None:
    with Project(tmp_path / "bank").dev("--secure --override schema.registry.security.protocol=SSL") as bank:
        registry = bank.told("schema registry")
        login = f"--ca vltava-data/authority.pem --user developer --password-file - --registry {registry}"
        bank.run(f"profiles create bank {bank.address} {login}", re.findall(r'password="(.*)"', bank.printed())[0])
        assert "The schema registry answers" in bank.run("profiles test bank").stdout


@pytest.mark.parametrize(
    ("line", "code"),
    {
        "configs --alter --user ann --add-config SCRAM-SHA-512=[iterations=8192, password=Planted]": 1,
        "configs --alter --user ann --add-config SCRAM-SHA-512=[password=two Planted]": 1,
        "configs --alter --user ann --add-config producer_byte_rate=1;SCRAM-SHA-512=[password=Planted]": 1,
        "storage format --add-scram SCRAM-SHA-512=[name=ann, password=Planted]": 1,
        "server file --override ssl.key.password Planted": 2,
        "config check lost-line --override ssl.key.password:Planted": 1,
        "profiles create other 127.0.0.1:1 --user ann --password Planted": 1,
        "topics --list --profile prod -b ann:Planted@127.0.0.1:1": 1,
        "topics --list -pPlanted": 1,
        "topics --list --command-config lost-line": 0,
        "delegation-tokens --renew --hmac Planted0 --renew-time-period 1": 1,
    }.items(),
)
def test_no_secret_is_repeated(shop: Project, line: str, code: int) -> None:
    (shop.folder / "lost-line").write_text("Planted\n")
    done = shop.run(line, code=code)
    assert "Planted" not in done.stdout + done.stderr


def test_a_wrong_file_gets_the_place_and_the_cause(shop: Project) -> None:
    reset = "consumer-groups --reset-offsets --group billing --dry-run --from-file /dev/stdin"
    for separator in ";\t":
        assert "needs commas" in shop.run(reset, separator.join(["orders", "0", "1"]), code=1).stderr
    plan = json.dumps({"partitions": [{"topic": "orders", "partition": "0", "replicas": [1]}]})
    told = shop.run("reassign-partitions --execute --reassignment-json-file /dev/stdin", plan, code=1).stderr
    assert 'entry 1: "partition": "0" is not a whole number' in told


@pytest.mark.parametrize("nodes", [1, 2])
def test_containers_get_addresses_of_their_own(tmp_path: Path, nodes: int) -> None:
    with Project(tmp_path / "shop").dev(f"--nodes {nodes} --advertise 127.0.0.2") as shop:
        for brokers, host in (shop.address, "127.0.0.1"), (shop.told("brokers for containers"), "127.0.0.2"):
            found = AdminClient({"bootstrap.servers": brokers}).list_topics(timeout=60).brokers.values()
            assert found and all(one.host == host and f"{host}:{one.port}" in brokers for one in found)
        registry = shop.told("schema registry for containers")
        assert registry.startswith("http://127.0.0.2:") and "127.0.0.1" in shop.told("console")
        shop.run(f"schemas list --registry {registry}")
