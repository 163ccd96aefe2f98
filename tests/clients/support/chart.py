"""Renders the Helm chart, without a cluster."""

import json
import os
import re
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from support import TOP

CHART = TOP / "config/helm"

Values = dict[str, Any]
Objects = dict[str, Any]


def helm(*arguments: str, values: Values | None = None) -> subprocess.CompletedProcess[str]:
    command = ["helm", *arguments, *([] if values is None else ["--values", "-"])]
    variables = os.environ | {"KUBECONFIG": os.devnull}
    return subprocess.run(
        command, input=json.dumps(values), env=variables, check=False, capture_output=True, text=True, timeout=120
    )


def template(values: Values, chart: Path = CHART) -> str:
    done = helm("template", "t", str(chart), "--namespace", "ns", values=values)
    assert done.returncode == 0, done.stderr
    return done.stdout


def parse(documents: list[str]) -> list[Any]:
    """Reads YAML with Helm's own parser."""
    with tempfile.TemporaryDirectory() as directory:
        chart = Path(directory)
        (chart / "Chart.yaml").write_text("{apiVersion: v2, name: parse, version: 1.0.0}")
        (chart / "templates").mkdir()
        (chart / "templates/all.yaml").write_text("{{ range .Values.all }}\n# ={{ fromYaml . | toJson }}{{ end }}")
        return [json.loads(line) for line in re.findall("^# =(.*)", template({"all": documents}, chart), re.MULTILINE)]


def render(values: Values, chart: Path = CHART) -> Objects:
    """The objects by `Kind/name`."""
    objects = [one for one in parse(re.split("^---$", template(values, chart), flags=re.MULTILINE)) if one]
    named = {f"{one['kind']}/{one['metadata']['name']}": one for one in objects}
    assert len(named) == len(objects), "two objects have the same name"
    return named


def of_kind(objects: Objects, kind: str) -> list[Any]:
    return [one for one in objects.values() if one["kind"] == kind]
