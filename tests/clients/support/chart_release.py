"""A stand-in for Helm's part in a release. The templates, the Jobs and the nodes are the real ones."""

import contextlib
import json
import subprocess
from pathlib import Path
from typing import Any, Self

from support.chart import Objects, Values, render
from support.chart_namespace import PODS, Namespace, is_ready
from support.chart_sequences import Interruption
from support.node import until

BROKERS = ",".join(f"{pod}.ns.svc:9091" for pod in PODS if "controller" not in pod)


def resource(one: Any) -> str:
    return f"{one['kind'].lower()}s"


class Release:
    def __init__(self, home: Path) -> None:
        self.namespace = Namespace(home)
        # The objects of the last revision, and of the last that has succeeded.
        self.last: Objects = {}
        self.deployed: Objects = {}
        self.jobs: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.end_jobs()
        self.namespace.close()

    def end_jobs(self) -> None:
        for job in self.jobs:
            job.kill()
            job.wait()

    def start_job(self, step: str, objects: Objects) -> subprocess.Popen[bytes]:
        self.end_jobs()
        home, files = self.namespace.home, objects[f"ConfigMap/t-{step}"]["data"]
        (home / "plan.json").write_text(json.dumps(json.loads(files["plan.json"]) | {"brokers": BROKERS}))
        (home / "job.properties").write_text(files["admin.properties"])
        self.namespace.rules = objects[f"Role/t-{step}"]["rules"]
        options = f"--plan={home}/plan.json", f"--command-config={home}/job.properties"
        with open(home / f"job-{len(self.jobs)}.log", "w") as log:
            self.jobs.append(self.namespace.spawn(log, "kubernetes", step, *options))
        return self.jobs[-1]

    def job_log(self) -> str:
        return (self.namespace.home / f"job-{len(self.jobs) - 1}.log").read_text()

    def run_job(self, step: str, objects: Objects, interruption: Interruption | None) -> str:
        job = self.start_job(step, objects)
        if interruption and interruption.job == step:
            with contextlib.suppress(subprocess.TimeoutExpired):
                job.wait(interruption.seconds)
            self.end_jobs()
            return "interrupted"
        return f"t-{step} has failed: {self.job_log()}" if job.wait(600) else ""

    def deploy(self, values: Values, interruption: Interruption | None = None, rollback: bool = False) -> str:
        """Installs, upgrades or rolls back. Returns the reason of a failure."""
        objects, is_new = render(values), not self.last
        former, self.last = self.last if rollback else self.deployed or self.last, objects
        if failure := self.run_job("prepare", objects, interruption):
            return failure
        with self.namespace.lock:
            for name, one in (former | objects).items():
                if name not in objects:
                    self.namespace.delete(resource(one), one["metadata"]["name"])
                elif "helm.sh/hook" not in one["metadata"].get("annotations", {}):
                    self.namespace.apply(resource(one), one)
            for name, pool in self.namespace.all("statefulsets").items():
                self.namespace.reconcile(name, pool)
        finishes = not is_new or "install" in objects["Job/t-finish"]["metadata"]["annotations"]["helm.sh/hook"]
        if finishes and (failure := self.run_job("finish", objects, interruption)):
            return failure
        self.deployed = objects
        return ""

    def reach(self, values: Values) -> None:
        failure = self.deploy(values)
        assert not failure, failure
        self.settle()

    def settle(self) -> None:
        def is_settled() -> bool:
            pools, pods = self.objects("statefulsets").values(), self.objects("pods").values()
            wanted = [pool["status"]["updateRevision"] for pool in pools for _ in range(pool["spec"]["replicas"])]
            found = [pod["metadata"]["labels"]["controller-revision-hash"] for pod in pods]
            return sorted(found) == sorted(wanted) and all(map(is_ready, pods))

        until("all pods are up to date and ready", is_settled, 180)

    def objects(self, kind: str) -> dict[str, Any]:
        return self.namespace.all(kind)

    def tool(self, name: str, *words: object) -> str:
        file = self.namespace.home / "admin.properties"
        file.write_text(self.objects("configmaps")["t-bootstrap"]["data"]["admin.properties"])
        options = f"--bootstrap-server={BROKERS}", f"--command-config={file}"
        process = self.namespace.spawn(subprocess.PIPE, *name.split(), *options, *words)
        output = process.communicate(timeout=120)[0].decode()
        assert process.returncode == 0, output
        return output
