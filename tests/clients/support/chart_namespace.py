"""A stand-in for one namespace of Kubernetes: its API with a Role's rights, StatefulSets, and pods as processes.

Each pod has a loopback address of its own. The processes find it in their own /etc/hosts, which needs root.
"""

import base64
import contextlib
import copy
import http.client
import http.server
import json
import os
import random
import re
import subprocess
import threading
import time
import urllib.parse
import uuid
import zlib
from pathlib import Path
from typing import Any

from support.node import binary

PODS = [f"t-{pool}-{index}" for pool in ("node", "broker", "controller") for index in range(5)]
VERBS = {"GET": "get", "POST": "create", "PATCH": "patch", "DELETE": "delete"}


def merge(into: Any, change: Any) -> None:
    for key, value in change.items():
        if isinstance(value, dict):
            merge(into.setdefault(key, {}), value)
        else:
            into[key] = value


def is_ready(pod: Any) -> bool:
    return bool(pod["status"].get("conditions")) and "deletionTimestamp" not in pod["metadata"]


class Namespace:
    def __init__(self, home: Path) -> None:
        self.home, self.lock, self.ended = home, threading.RLock(), threading.Event()
        # Objects by their resource and name.
        self.objects: dict[tuple[str, str], Any] = {}
        self.rules: list[Any] = []
        # The pods that find no machine.
        self.homeless: set[str] = set()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        network = "127.{}.{}".format(*random.SystemRandom().sample(range(1, 255), 2))
        self.addresses = {pod: f"{network}.{number}" for number, pod in enumerate(PODS, 1)}
        home.mkdir(parents=True, exist_ok=True)
        (home / "hosts").write_text("".join(f"{address} {pod}.ns.svc\n" for pod, address in self.addresses.items()))
        self.server = self.serve()
        self.controller = threading.Thread(target=self.control, daemon=True)
        self.controller.start()

    def close(self) -> None:
        self.ended.set()
        self.controller.join()
        self.server.shutdown()
        self.server.server_close()
        for process in self.processes.values():
            process.kill()
            process.wait()

    def all(self, resource: str) -> dict[str, Any]:
        with self.lock:
            return {name: one for (kind, name), one in self.objects.items() if kind == resource}

    def spawn(self, output: Any, *words: object) -> subprocess.Popen[bytes]:
        secret = self.objects.get(("secrets", "t-nodes"), {"data": {"password": ""}})
        variables = {
            "PATH": os.environ["PATH"],
            "NODE_PASSWORD": base64.b64decode(secret["data"]["password"]).decode(),
            "KUBERNETES_MASTER": f"http://127.0.0.1:{self.server.server_port}",
            "KUBERNETES_NAMESPACE": "ns",
        }
        script = 'mount --bind "$0" /etc/hosts && exec "$@"'
        command = ["unshare", "--mount", "sh", "-c", script, self.home / "hosts", binary(), *words]
        return subprocess.Popen(list(map(str, command)), env=variables, stdout=output, stderr=subprocess.STDOUT)

    def serve(self) -> http.server.ThreadingHTTPServer:
        namespace = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def answer(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers.get("content-length", 0))) or "{}")
                with namespace.lock:
                    status, found = namespace.answer(VERBS[self.command], self.path, body)
                    reply = json.dumps(found).encode()
                with contextlib.suppress(ConnectionError):
                    self.wfile.write(
                        b"HTTP/1.1 %d -\r\nconnection: close\r\ncontent-length: %d\r\n\r\n%s"
                        % (status, len(reply), reply)
                    )

            do_GET = do_POST = do_PATCH = do_DELETE = answer

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        return server

    def answer(self, verb: str, url: str, body: Any) -> tuple[int, Any]:
        path, _, query = urllib.parse.unquote(url).partition("?")
        resource, name, part, *_ = [*path.split("/namespaces/ns/")[1].split("/"), "", ""]
        verb = "list" if verb == "get" and not name else verb
        rules = [rule for rule in self.rules if f"{resource}/{part}".rstrip("/") in rule["resources"]]
        if not any(verb in rule["verbs"] and name in rule.get("resourceNames", [name]) for rule in rules):
            return 403, {"message": "the Role does not allow this"}
        if verb == "list":
            wanted = set(re.findall("([^,=]+)=([^,]+)", query.removeprefix("labelSelector=")))
            found = self.all(resource).values()
            return 200, {"items": [one for one in found if wanted <= one["metadata"].get("labels", {}).items()]}
        if not name:
            for key, text in body.pop("stringData", {}).items():
                body["data"] = {key: base64.b64encode(text.encode()).decode()}
            return (201 if self.objects.setdefault((resource, body["metadata"]["name"]), body) is body else 409), {}
        if not (one := self.objects.get((resource, name))):
            return 404, {}
        if verb == "patch" and not query:
            merge(one, body)
        elif verb in ("delete", "create"):
            self.delete(resource, name, body.get("propagationPolicy") == "Orphan")
        return 200, one

    def apply(self, resource: str, one: Any) -> None:
        one, key = copy.deepcopy(one), (resource, one["metadata"]["name"])
        if resource == "statefulsets":
            for field in "selector", "volumeClaimTemplates":
                assert self.objects.get(key, one)["spec"][field] == one["spec"][field], f"{field} cannot change"
            one["status"] = {"updateRevision": str(zlib.crc32(json.dumps(one["spec"]["template"]).encode()))}
        self.objects[key] = one

    def delete(self, resource: str, name: str, orphans: bool = False) -> None:
        if resource != "pods":
            self.objects.pop((resource, name), None)
        elif "deletionTimestamp" not in (metadata := self.objects["pods", name]["metadata"]):
            metadata["deletionTimestamp"] = time.monotonic()
            if name in self.processes:
                self.processes[name].terminate()
        for pod, one in self.all("pods").items():
            if resource == "statefulsets" and one["metadata"].get("ownerReferences") == [name]:
                one["metadata"].pop("ownerReferences") if orphans else self.delete("pods", pod)

    def control(self) -> None:
        while not self.ended.wait(0.2):
            with self.lock:
                for name, pod in self.all("pods").items():
                    self.watch(name, pod)
                for name, pool in self.all("statefulsets").items():
                    self.reconcile(name, pool)

    def watch(self, name: str, pod: Any) -> None:
        """The kubelet's part. A container that has ended is not started again."""
        if name not in self.processes or self.processes[name].poll() is not None:
            pod["status"] = {"containerStatuses": [{"name": "vltava", "state": {}, "restartCount": 1}]}
            if "deletionTimestamp" in pod["metadata"]:
                del self.objects["pods", name]
        elif not pod["status"].get("conditions"):
            pod["status"] = {"containerStatuses": [{"name": "vltava", "state": {"running": {}}, "restartCount": 0}]}
            probe = http.client.HTTPConnection(self.addresses[name], 9404, timeout=1)
            with contextlib.suppress(OSError), contextlib.closing(probe):
                probe.request("GET", "/readyz")
                if probe.getresponse().status == 200:
                    pod["status"]["conditions"] = [{"type": "Ready", "status": "True"}]

    def reconcile(self, name: str, pool: Any) -> None:
        wanted = [f"{name}-{index}" for index in range(pool["spec"]["replicas"])]
        for pod in set(wanted) - set(self.all("pods")):
            self.start(pod, pool)
        pods = {pod: one for pod, one in self.all("pods").items() if pod.startswith(name)}
        for pod, one in pods.items():
            one["metadata"]["ownerReferences"] = [name]
            if pod not in wanted:
                self.delete("pods", pod)
        for pod in reversed(wanted if pool["spec"]["updateStrategy"]["type"] == "RollingUpdate" else []):
            if pods[pod]["metadata"]["labels"]["controller-revision-hash"] != pool["status"]["updateRevision"]:
                self.delete("pods", pod)
            if not is_ready(pods[pod]):
                break

    def start(self, name: str, pool: Any) -> None:
        pod = self.objects["pods", name] = copy.deepcopy(pool["spec"]["template"]) | {"status": {}}
        labels = {"controller-revision-hash": pool["status"]["updateRevision"]}
        merge(pod["metadata"], {"name": name, "uid": str(uuid.uuid4()), "labels": labels})
        if name in self.homeless:
            return
        pod["spec"]["nodeName"] = "machine"
        claim = copy.deepcopy(pool["spec"]["volumeClaimTemplates"][0])
        claim["metadata"] = {"name": f"data-{name}", "labels": pool["spec"]["selector"]["matchLabels"]}
        self.objects.setdefault(("persistentvolumeclaims", f"data-{name}"), claim)
        annotations, variables = pod["metadata"]["annotations"], pod["spec"]["containers"][0]["env"]
        text = annotations["vltava/server.properties"].replace("/var/lib/kafka/data", str(self.home / name))
        text = re.sub(r"(?<=[/=])(0\.0\.0\.0)?:(?=\d{4})", self.addresses[name] + ":", text)
        advertised = next(one["value"] for one in variables if one["name"] == "KAFKA_ADVERTISED_LISTENERS")
        own = {
            "node.id": json.loads(annotations["vltava/identity"])["firstId"] + int(name[-1]),
            "advertised.listeners": advertised.replace("{pod}", name),
            "controller.quorum.bootstrap.servers": self.objects["configmaps", "t-bootstrap"]["data"]["controllers"],
        }
        file = self.home / f"{name}.properties"
        file.write_text(text + "".join(f"{key}={value}\n" for key, value in own.items()))
        with open(self.home / f"{name}.log", "a") as log:
            self.processes[name] = self.spawn(log, "server", file)
