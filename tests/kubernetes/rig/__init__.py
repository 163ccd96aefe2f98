"""A real Kubernetes for tests. The script `kube` starts it; these modules run inside its namespaces."""

import os
from pathlib import Path

KUBE = Path(__file__).parent / "kube"
# The top folder of the repository.
TOP = Path(__file__).parents[3]


def state() -> Path:
    """The folder of the running cluster."""
    return Path(os.environ["KUBE_STATE"])
