"""Stand-ins for a cloud's additions to Kubernetes: volumes, addresses of load balancers, and a collector of logs."""

import contextlib
import json
import shutil
import threading
import time
from collections.abc import Callable
from pathlib import Path

from rig import api, state
from rig.api import Object

VOLUMES = state() / "volumes"
balancers: dict[str, str] = {}


def watch(kind: str, changed: Callable[[Object], None]) -> None:
    """Calls `changed` with each object of that kind, and with each later state of it."""
    while True:
        try:
            for line in api.call(f"/api/v1/{kind}?watch=1"):
                event = json.loads(line)
                if event["type"] in ("ADDED", "MODIFIED"):
                    changed(event["object"])
        except Exception as error:
            print(kind, repr(error), flush=True)
            time.sleep(1)


def provide(claim: Object) -> None:
    """A volume is a folder on one node. It belongs to root and has a lost+found, as a new disk does, but no size."""
    meta, spec = claim["metadata"], claim["spec"]
    node = meta.get("annotations", {}).get("volume.kubernetes.io/selected-node")
    if not node or spec.get("volumeName") or spec.get("storageClassName") != "local":
        return
    folder = VOLUMES / meta["uid"]
    (folder / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
    place = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
    volume = {
        "storageClassName": "local",
        "accessModes": spec["accessModes"],
        "local": {"path": str(folder)},
        "capacity": spec["resources"]["requests"],
        "persistentVolumeReclaimPolicy": "Retain",
        "claimRef": {key: meta[key] for key in ("namespace", "name", "uid")},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [place]}]}},
    }
    name = {"name": f"pvc-{meta['uid']}", "annotations": {"pv.kubernetes.io/provisioned-by": "rig/local"}}
    api.change("POST", "/api/v1/persistentvolumes", {"metadata": name, "spec": volume})


def reclaim(volume: Object) -> None:
    folder = Path(volume["spec"].get("local", {}).get("path", ""))
    released = volume["status"].get("phase") == "Released" and "deletionTimestamp" not in volume["metadata"]
    if released and folder.parent == VOLUMES:
        shutil.rmtree(folder, ignore_errors=True)
        api.change("DELETE", f"/api/v1/persistentvolumes/{volume['metadata']['name']}")


def balance(service: Object) -> None:
    meta = service["metadata"]
    if service["spec"]["type"] == "LoadBalancer" and not service["status"]["loadBalancer"]:
        address = balancers.setdefault(meta["uid"], f"10.79.200.{len(balancers) % 254 + 1}")
        path = f"/api/v1/namespaces/{meta['namespace']}/services/{meta['name']}/status"
        api.change("PATCH", path, {"status": {"loadBalancer": {"ingress": [{"ip": address}]}}})


def collect_logs() -> None:
    """The kubelet removes a log with its pod; a second link keeps it."""
    while True:
        with contextlib.suppress(FileNotFoundError):
            for log in state().glob("node?/log/pods/*/*/*.log"):
                if log.stat().st_nlink == 1:
                    namespace, pod, uid = log.parts[-3].split("_")
                    name = f"{namespace}.{pod}.{time.strftime('%H%M%S')}.{uid[:4]}.{log.parts[-2]}.{log.name}"
                    (state() / "logs/pods" / name).hardlink_to(log)
        time.sleep(1)


if __name__ == "__main__":
    for arguments in ("services", balance), ("persistentvolumeclaims", provide), ("persistentvolumes", reclaim):
        threading.Thread(target=watch, args=arguments).start()
    collect_logs()
