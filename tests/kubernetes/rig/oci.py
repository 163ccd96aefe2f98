"""Makes OCI images of folders and loads them into every node, without a container engine. All nodes must run."""

import hashlib
import io
import json
import os
import subprocess
import tarfile
import tempfile
from pathlib import Path

from rig import state
from rig.api import Object

PLATFORM = {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]
SYSTEM_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
STORE = state() / "images"


def layer(folder: Path) -> str:
    """Packs a folder, and returns the digest under which it is stored."""
    with tempfile.NamedTemporaryFile(dir=STORE, delete=False) as file, tarfile.open(file.name, "w") as tar:
        for entry in sorted(folder.iterdir()):
            tar.add(entry, entry.name)
    with open(file.name, "rb") as packed:
        digest = hashlib.file_digest(packed, "sha256").hexdigest()
    os.replace(file.name, STORE / digest)
    return digest


def descriptor(kind: str, digest: str, size: int) -> Object:
    return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": size}


def index_files(name: str, digests: list[str], config: Object) -> dict[str, bytes]:
    """The files of an image's archive but for its layers."""
    files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}

    def blob(kind: str, content: Object) -> Object:
        data = json.dumps(content).encode()
        digest = hashlib.sha256(data).hexdigest()
        files[f"blobs/sha256/{digest}"] = data
        return descriptor(kind, digest, len(data))

    layers = [descriptor("layer.v1.tar", digest, (STORE / digest).stat().st_size) for digest in digests]
    root = {"type": "layers", "diff_ids": [one["digest"] for one in layers]}
    described = blob("config.v1+json", {"architecture": PLATFORM, "os": "linux", "config": config, "rootfs": root})
    manifest = blob("manifest.v1+json", {"schemaVersion": 2, "config": described, "layers": layers})
    manifest["annotations"] = {"io.containerd.image.name": name if ":" in name else f"{name}:latest"}
    return files | {"index.json": json.dumps({"schemaVersion": 2, "manifests": [manifest]}).encode()}


def load(name: str, present: list[str], new: list[str], **config: object) -> None:
    """Loads an image of the layers that the nodes have already, and of new ones above them."""
    config["Env"] = [f"PATH=/usr/local/bin:{SYSTEM_PATH}"]
    with tempfile.NamedTemporaryFile(dir=STORE) as archive:
        with tarfile.open(archive.name, "w") as tar:
            for file, data in index_files(name, present + new, config).items():
                entry = tarfile.TarInfo(file)
                entry.size = len(data)
                tar.addfile(entry, io.BytesIO(data))
            for digest in new:
                tar.add(STORE / digest, f"blobs/sha256/{digest}")
        load_archive(archive.name)


def load_archive(file: str) -> None:
    command = ["--namespace", "k8s.io", "images", "import", file]
    imports = [
        subprocess.Popen([os.environ["CTR"], "--address", socket, *command], stdout=subprocess.DEVNULL)
        for socket in state().glob("node?/containerd.sock")
    ]
    statuses = [process.wait() for process in imports]
    if any(statuses):
        raise SystemExit(f"the image in {file} could not be loaded into every node")
