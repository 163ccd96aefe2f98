"""image.py FOLDER NAME FILE: makes the container image without a container engine. scripts/release calls it.

FOLDER is the unpacked archive of a release. The image's packages and settings are those of its Containerfile. FILE is
an OCI archive that `docker load` reads too.
"""

import hashlib
import io
import json
import os
import shlex
import subprocess
import sys
import tarfile
import time
import zlib
from pathlib import Path
from typing import Any

MEDIA = "application/vnd.oci.image"


def last_stage(containerfile: Path) -> list[tuple[str, str]]:
    """The instructions of the last stage, with their arguments."""
    text = containerfile.read_text().replace("\\\n", "")
    return [line.partition(" ")[::2] for line in text[text.rindex("FROM ") :].splitlines()]


def root_files(folder: Path, stage: list[tuple[str, str]]) -> bytes:
    """All files of the image, as an archive."""
    packages, setup = (command for instruction, command in stage if instruction == "RUN")
    included = packages.split("--no-install-recommends")[1].split("&&")[0].split()
    suite = dict(stage)["FROM"].split(":")[1].removesuffix("-slim")
    files = {"vltava": "/usr/bin/vltava", "config/container/install": "/tmp/install"}
    files |= {name: f"/usr/share/doc/vltava/{name}" for name in ("LICENSE", "LICENSE-libraries", "NOTICE")}
    hooks = [
        'mkdir "$1/usr/share/doc/vltava"',
        *(shlex.join(["upload", str(folder / name), path]) for name, path in files.items()),
        'chmod 755 "$1/usr/bin/vltava" "$1/tmp/install"',
        f'chroot "$1" sh -c {shlex.quote(setup)}',
        # These are copies of this machine's.
        'rm -f "$1/etc/hostname" "$1/etc/resolv.conf"',
    ]
    command = ["mmdebstrap", "--quiet", "--variant=minbase", f"--include={','.join(included)}"]
    command += [f"--dpkgopt=path-exclude=/usr/share/{name}/*" for name in ("info", "locale", "man")]
    return subprocess.check_output([*command, *(f"--customize-hook={hook}" for hook in hooks), suite, "-"])


def main(folder: str, name: str, file: str) -> None:
    stage = last_stage(Path(folder, "config/container/Containerfile"))
    root, given, epoch = root_files(Path(folder), stage), dict(stage), int(os.environ["SOURCE_DATE_EPOCH"])
    settings = {
        "architecture": subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip(),
        "os": "linux",
        "created": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(epoch)),
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(root).hexdigest()}"]},
        "config": {
            "User": given["USER"],
            "Env": [variable for instruction, variable in stage if instruction == "ENV"],
            "ExposedPorts": {f"{given['EXPOSE']}/tcp": {}},
            "Volumes": {path: {} for path in json.loads(given["VOLUME"])},
            "StopSignal": given["STOPSIGNAL"],
            "Cmd": json.loads(given["CMD"]),
        },
    }
    with tarfile.open(file, "w") as archive:

        def add(path: str, content: bytes) -> None:
            entry = tarfile.TarInfo(path)
            entry.size, entry.mtime = len(content), epoch
            archive.addfile(entry, io.BytesIO(content))

        def add_blob(kind: str, content: bytes) -> dict[str, Any]:
            digest = hashlib.sha256(content).hexdigest()
            add(f"blobs/sha256/{digest}", content)
            return {"mediaType": f"{MEDIA}.{kind}", "digest": f"sha256:{digest}", "size": len(content)}

        # 31 gives the format of gzip, without a time.
        layer = add_blob("layer.v1.tar+gzip", zlib.compress(root, int(os.environ.get("COMPRESSION", "6")), wbits=31))
        config = add_blob("config.v1+json", json.dumps(settings).encode())
        layer_path, config_path = archive.getnames()
        manifest = {"schemaVersion": 2, "mediaType": f"{MEDIA}.manifest.v1+json", "config": config, "layers": [layer]}
        named = add_blob("manifest.v1+json", json.dumps(manifest).encode())
        named["annotations"] = {"io.containerd.image.name": name, "org.opencontainers.image.ref.name": name}
        add("index.json", json.dumps({"schemaVersion": 2, "manifests": [named]}).encode())
        add("oci-layout", b'{"imageLayoutVersion":"1.0.0"}')
        add("manifest.json", json.dumps([{"Config": config_path, "RepoTags": [name], "Layers": [layer_path]}]).encode())


if __name__ == "__main__":
    main(*sys.argv[1:])
