"""An installation of an earlier release's chart can be upgraded with its values unchanged."""

import shutil
from pathlib import Path
from typing import Any

import pytest

from tests.support import releases
from tests.support.helm import CHART, Objects, render

pytestmark = pytest.mark.cluster

VALUES: dict[str, Any] = {
    "members": {"config": {"chunk_grace_s": 7200}, "storage": {"className": "local"}},
    "s3": {"ingress": {"enabled": True, "host": "s3.example.org"}},
    "webdav": {"enabled": True},
    "prometheus": {"enabled": True},
    "csi": {"enabled": True, "storageClass": {"parameters": {"gid": 2000}}},
}
IMMUTABLE_FIELDS = {
    "StatefulSet": ("spec.selector", "spec.serviceName", "spec.podManagementPolicy", "spec.volumeClaimTemplates"),
    "Deployment": ("spec.selector",),
    "DaemonSet": ("spec.selector",),
    "Service": ("spec.clusterIP",),
    "CSIDriver": ("spec",),
    "StorageClass": ("provisioner", "parameters", "reclaimPolicy", "volumeBindingMode"),
    "RoleBinding": ("roleRef",),
    "ClusterRoleBinding": ("roleRef",),
}


@pytest.fixture(scope="module", params=releases.RECENT)
def old_chart(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("previous")
    releases.extract_files(request.param, folder, "deploy")
    return folder / "deploy/helm/raftfs"


def immutable_fields(objects: Objects) -> dict[tuple[str, str, str], Any]:
    found = {}
    for (kind, name), one in objects.items():
        for path in IMMUTABLE_FIELDS.get(kind, ()):
            value = one
            for key in path.split("."):
                value = value.get(key)
            found[kind, name, path] = value
    return found


@pytest.mark.parametrize("option", ["--values", "--reuse-values"])
def test_upgrade_changes_no_immutable_field(option: str, old_chart: Path, tmp_path: Path) -> None:
    chart = shutil.copytree(CHART, tmp_path / "raftfs")
    if option == "--reuse-values":  # Helm then uses the old chart's defaults
        shutil.copy(old_chart / "values.yaml", chart)
    before = immutable_fields(render(old_chart, **VALUES))
    after = immutable_fields(render(chart, **VALUES))
    assert {kind for kind, _, _ in before} >= {"StatefulSet", "CSIDriver", "StorageClass"}
    assert {key: after.get(key, "removed") for key in before} == before
