"""Apache Kafka itself, for tests in which its nodes and Vltava's take each other's place.

Maven fetches the jars of a release once, into the user's cache.
"""

import contextlib
import fcntl
import functools
import hashlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

RELEASE = os.environ.get("KAFKA_VERSION", "4.4.0")
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "vltava-tests"
# The switches with which a JVM starts soonest and needs the least of a small machine.
SWITCHES = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx1g", "-Dorg.slf4j.simpleLogger.showDateTime=true"]
SWITCHES += ["-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS"]


def missing() -> str:
    """The reason why Kafka cannot run here; empty if it can."""
    lacking = [program for program in ("java", "mvn") if shutil.which(program) is None]
    return f"Apache Kafka needs {' and '.join(lacking)}" if lacking else ""


def maven(*arguments: str) -> None:
    """Runs Maven. Tests take turns, since two runs that download the same file can fail or damage it."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / "maven.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        # In a run this short, the optimising compiler only takes the CPU from other tests.
        environment = {"MAVEN_OPTS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"} | dict(os.environ)
        subprocess.run(["mvn", "--quiet", "--batch-mode", *arguments], check=True, env=environment)


def dependency(artifact: str) -> str:
    """The element of a POM for `group:name:version`, or `group:name:version:classifier`."""
    parts = zip(("groupId", "artifactId", "version", "classifier"), artifact.split(":"))
    return "<dependency>" + "".join(f"<{tag}>{value}</{tag}>" for tag, value in parts) + "</dependency>"


@functools.cache
def class_path(release: str = RELEASE, more: tuple[str, ...] = ()) -> str:
    """The class path of a release's nodes, if one is named, with `more` artifacts."""
    artifacts = [f"org.apache.kafka:kafka_2.13:{release}"] * bool(release) + ["org.slf4j:slf4j-simple:1.7.36", *more]
    jars = CACHE / f"kafka-{release}-{hashlib.sha256(' '.join(artifacts).encode()).hexdigest()[:8]}"
    if not jars.is_dir():
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as work:
            pom, fetched = Path(work, "pom.xml"), Path(work, "jars")
            pom.write_text(
                "<project><modelVersion>4.0.0</modelVersion><groupId>vltava</groupId><artifactId>kafka</artifactId>"
                f"<version>1</version><dependencies>{''.join(map(dependency, artifacts))}</dependencies></project>"
            )
            maven("--file", str(pom), "dependency:copy-dependencies", f"-DoutputDirectory={fetched}")
            # Another test may have fetched them meanwhile.
            with contextlib.suppress(OSError):
                fetched.rename(jars)
            assert jars.is_dir(), f"{jars} cannot be made"
    return f"{jars}/*"


@dataclass(frozen=True)
class Jvm:
    """A release of Kafka with `more` artifacts, and the switches of its JVM."""

    release: str = RELEASE
    more: tuple[str, ...] = ()
    switches: Sequence[str] = tuple(SWITCHES)

    def command(self, main: str, *options: str) -> list[str]:
        """The command that runs a class. KAFKA_LOG_LEVEL=info makes it say more on standard error."""
        level = f"-Dorg.slf4j.simpleLogger.defaultLogLevel={os.environ.get('KAFKA_LOG_LEVEL', 'warn')}"
        return ["java", *self.switches, level, "-cp", class_path(self.release, self.more), *options, main]


def java(main: str, *arguments: str, release: str = RELEASE, more: tuple[str, ...] = ()) -> list[str]:
    return [*Jvm(release, more).command(main), *arguments]


def start_source(name: str, folder: Path, *arguments: str, jars: str = "") -> subprocess.Popen[bytes]:
    """Starts the program of a Java file beside this one, with pipes for its input and output. Its class and its log go
    into `folder`. Without `jars` it has Kafka's class path."""
    jars = jars or class_path()
    if not (folder / f"{name}.class").exists():
        options = [
            "-J-XX:TieredStopAtLevel=1",
            "-Xlint:all,-path,-classfile",
            "-Werror",
            "-proc:none",
            "-cp",
            jars,
            "-d",
        ]
        subprocess.run(["javac", *options, folder, Path(__file__).with_name(f"{name}.java")], check=True)
    command = ["java", *SWITCHES, "-cp", f"{jars}:{folder}", name, *arguments]
    with open(folder / f"{name}.log", "a") as log:
        return subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
