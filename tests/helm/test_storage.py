"""The check for a changed volume size. Helm finds no StatefulSet without a Kubernetes, so a value supplies one."""

import shutil
from pathlib import Path

import pytest

from tests.support.helm import CHART, helm
from tests.support.repository import ROOT

pytestmark = pytest.mark.cluster

TEMPLATE = '{{ range .Values.cases }}{{ include "raftfs.checkStorage" (list .installed "members" .storage) }}{{ end }}'


def check(folder: Path, *sizes: tuple[str, str], class_name: str = "") -> str:
    """Return Helm's error message for pairs of an installed size and a value."""
    (folder / "templates").mkdir(exist_ok=True)
    shutil.copy(CHART / "Chart.yaml", folder)
    shutil.copy(CHART / "templates/_storage.tpl", folder / "templates")
    (folder / "templates/check.yaml").write_text(TEMPLATE)
    cases = []
    for installed_size, size in sizes:
        claim = {"spec": {"resources": {"requests": {"storage": installed_size}}}}
        installed = {"metadata": {"name": "raftfs"}, "spec": {"volumeClaimTemplates": [claim]}}
        cases.append({"installed": installed, "storage": {"size": size, "className": class_name}})
    return helm("template", values={"cases": cases}, chart=folder).stderr


def test_a_size_that_kubernetes_has_rewritten_is_no_change(tmp_path: Path) -> None:
    sizes = [("20Gi", "20480Mi"), ("1536Mi", "1.5Gi"), ("1T", "1000G"), ("2G", "2000000000"), ("20e9", "2e10")]
    sizes += [("1181116006400m", "1.1Gi"), ("1Pi", "1024Ti"), ("1M", "1000k"), ("1Mi", "1024Ki")]
    assert check(tmp_path, *sizes) == ""


def test_a_change_names_the_procedure(tmp_path: Path) -> None:
    error = check(tmp_path, ("20G", "20Gi"))
    assert "members.storage.size would change from 20G to 20Gi" in error
    assert '"Enlarge the volumes" in docs/operations/kubernetes-maintenance.md' in error
    assert "\n## Enlarge the volumes\n" in (ROOT / "docs/operations/kubernetes-maintenance.md").read_text()
    assert 'className would change from "" to "fast"' in check(tmp_path, ("20Gi", "20Gi"), class_name="fast")
