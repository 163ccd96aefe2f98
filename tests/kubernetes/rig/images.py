"""The images of the tests, made of this machine's files.

Arguments: `base`, or `vltava NAME BINARY`, or `kafka NAME JARS SCRIPTS`, or `load ARCHIVE`.
"""

import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from rig import TOP, oci

# The programs beside coreutils that Debian's image and config/container/Containerfile bring, and `ss`.
PROGRAMS = ["bash", "sh", "awk", "grep", "sed", "find", "xargs", "tar", "gzip", "hostname", "getent", "nc", "ss"]
BASE = oci.STORE / "base"


def base(root: Path) -> None:
    """A stand-in for Debian's image: a shell and the usual tools, with their libraries."""
    for folder in "usr/bin", "usr/sbin", "usr/lib", "usr/lib64", "etc", "tmp", "run", "var":
        (root / folder).mkdir(parents=True)
    for link in "bin", "sbin", "lib", "lib64":
        (root / link).symlink_to(f"usr/{link}")
    (root / "tmp").chmod(0o1777)
    (root / "var/run").symlink_to("../run")
    listed = subprocess.check_output(["dpkg", "-L", "coreutils"], text=True)
    programs = re.findall(r"^(?:/usr)?/bin/[^/\n]+$", listed, re.MULTILINE)
    programs += [shutil.which(name, path=oci.SYSTEM_PATH) or sys.exit(f"{name} is missing") for name in PROGRAMS]
    for program in programs:
        shutil.copy(program, root / "usr/bin")
    # apt-get brings the libraries of C++, which Java and Vltava use.
    needed = subprocess.run(["ldd", *programs, "/usr/bin/apt-get"], capture_output=True, text=True, check=False)
    libraries = {Path(name) for name in re.findall(r"(/\S+) \(0x", needed.stdout)}
    libc = next(library for library in libraries if library.name == "libc.so.6")
    for library in libraries | {libc.with_name(name) for name in ("libdl.so.2", "libpthread.so.0", "librt.so.1")}:
        copy = root / library.relative_to("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, copy)
    (root / "etc/passwd").write_text("root:x:0:0::/:/bin/sh\n")
    (root / "etc/group").write_text("root:x:0:\n")
    (root / "etc/nsswitch.conf").write_text("hosts: files dns\n")
    BASE.write_text(oci.layer(root))
    oci.load("localhost/pause", [], [BASE.read_text()], User="65535", Cmd=["sleep", "infinity"])


def vltava(root: Path, name: str, binary: str) -> None:
    """The files, the user and the command of config/container/Containerfile."""
    (root / "usr/bin").mkdir(parents=True)
    subprocess.run(["strip", "-o", root / "usr/bin/vltava", binary], check=True)
    subprocess.run([TOP / "config/container/install", root], check=True)
    oci.load(name, [BASE.read_text()], [oci.layer(root)], User="1000:0", Cmd=["/etc/kafka/docker/run"])


def kafka(root: Path, name: str, jars: str, scripts: str) -> None:
    """Apache Kafka with the paths and the user of Strimzi's image."""
    modules = "java.se,jdk.unsupported,jdk.crypto.ec,jdk.management"
    subprocess.run(["jlink", "--add-modules", modules, "--output", root / "usr/local"], check=True)
    shutil.copytree(scripts, root / "opt/kafka")
    shutil.copytree(jars, root / "opt/kafka/libs")
    oci.load(name, [BASE.read_text()], [oci.layer(root)], User="1001", WorkingDir="/opt/kafka")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir=oci.STORE) as work:
        match sys.argv[1:]:
            case ["base"]:
                base(Path(work))
            case ["vltava", name, binary]:
                vltava(Path(work), name, binary)
            case ["kafka", name, jars, scripts]:
                kafka(Path(work), name, jars, scripts)
            case ["load", file]:
                oci.load_archive(file)
            case _:
                sys.exit(__doc__)
