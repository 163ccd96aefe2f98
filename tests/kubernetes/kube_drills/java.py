"""The drills' programs in Java, and Kafka's jars. Run as a program, it downloads and compiles what they need.

The cluster's network has no route out, so that must happen before the drills start.
"""

import subprocess
import sys
from pathlib import Path

from rig import TOP
from support import apache_kafka

HERE = Path(__file__).parent
CLASSES = TOP / "target/kubernetes/classes"


def strimzi_jars() -> str:
    """The class path of the latest Kafka that Strimzi 1.2 accepts, with Strimzi's provider of secrets."""
    return apache_kafka.class_path("4.3.1", ("io.strimzi:kafka-kubernetes-config-provider:1.2.2",))


def command(jars: str, main: str, *arguments: object) -> list[str]:
    quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"
    return ["java", *apache_kafka.SWITCHES, quiet, "-cp", f"{CLASSES}:{jars}", main, *map(str, arguments)]


if __name__ == "__main__":
    if reason := apache_kafka.missing():
        sys.exit(reason)
    # The compiler is also the linter. Kafka's jars name annotations and other jars that they do not bring.
    javac = ["javac", "-J-XX:TieredStopAtLevel=1", "-Xlint:all,-classfile,-path", "-Werror", "-proc:none"]
    subprocess.run([*javac, "-d", CLASSES, "-cp", apache_kafka.class_path(), *HERE.rglob("*.java")], check=True)
    if not sys.argv[1:] or any(name.startswith("strimzi") for name in sys.argv[1:]):
        strimzi_jars()
