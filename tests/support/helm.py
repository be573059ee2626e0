"""Runs Helm on the chart, without a Kubernetes."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

import yaml

from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT

CHART: Final = ROOT / "deploy/helm/raftfs"
REQUIRED: Final = {"image": {"repository": "localhost/raftfs"}, "secretName": "files"}
_HELM: Final = Path(sys.prefix) / "clients/helm/bin/helm"

Objects = dict[tuple[str, str], Any]
"""Kubernetes objects by kind and name."""


def helm(*words: str, values: dict[str, Any] | None = None, chart: Path = CHART) -> subprocess.CompletedProcess[str]:
    if not _HELM.exists():
        skip_unsupported("there is no Helm in this environment (scripts/clients.sh --helm installs it)")
    command = [str(_HELM), *words, str(chart)]
    if values is not None:
        command += ["--values", "-"]
    return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, check=False)


def render(chart: Path = CHART, /, **values: Any) -> Objects:
    """Return the objects of the release "files" in the namespace "team"."""
    done = helm("template", "--namespace", "team", "files", values=REQUIRED | values, chart=chart)
    assert done.returncode == 0, done.stderr
    found = [one for one in yaml.safe_load_all(done.stdout) if one]
    objects = {(one["kind"], one["metadata"]["name"]): one for one in found}
    assert len(objects) == len(found), "two objects have the same name"
    return objects


def argo_cd_phase(one: Any) -> str | None:
    """Return the sync phase in which Argo CD runs a hook, "ignored" if it never does, or None for other objects."""
    annotations = one["metadata"].get("annotations") or {}
    if phase := annotations.get("argocd.argoproj.io/hook"):
        return str(phase)
    if "helm.sh/hook" not in annotations:
        return None
    stage, _, operation = annotations["helm.sh/hook"].partition("-")
    return f"{stage.title()}Sync" if operation.startswith(("install", "upgrade")) else "ignored"
