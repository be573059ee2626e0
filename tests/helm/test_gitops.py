"""The chart under Argo CD and Flux, and the check of the configuration before an upgrade."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from raftfs_cli.main import run
from tests.kubernetes.harness import manual
from tests.support.helm import Objects, argo_cd_phase, render
from tests.support.ports import free_address

pytestmark = pytest.mark.cluster

_CHECK = ("Job", "files-raftfs-upgrade-check")


def _job_phases(objects: Objects) -> dict[str, str | None]:
    jobs = [one for (kind, _), one in objects.items() if kind == "Job"]
    return {job["metadata"]["labels"]["app.kubernetes.io/component"]: argo_cd_phase(job) for job in jobs}


def test_argo_cd_runs_the_jobs_in_each_sync_and_keeps_the_marker() -> None:
    application = yaml.safe_load(manual.example("Argo CD", "kind: Application"))
    objects = render(**application["spec"]["source"]["helm"]["valuesObject"], serviceAccount={"create": True})
    # The gateways are not healthy before they have their tokens, so PostSync would never come.
    assert _job_phases(objects) == {"upgrade-check": "PreSync", "rollback-check": "ignored", "setup": "Sync"}
    pod = objects[_CHECK]["spec"]["template"]["spec"]
    assert "serviceAccountName" not in pod
    for volume in pod["volumes"]:
        assert "configMap" not in volume
        assert "secret" not in volume or volume["secret"]["optional"]
    options = objects["ConfigMap", "files-raftfs-formed"]["metadata"]["annotations"]["argocd.argoproj.io/sync-options"]
    assert set(options.split(",")) == {"Delete=false", "Prune=false"}


def test_a_new_checksum_reruns_the_setup_and_restarts_nothing() -> None:
    spec = yaml.safe_load(manual.example("Flux", "kind: HelmRelease"))["spec"]
    [source] = spec["valuesFrom"]
    section, key, name = source["targetPath"].split(".")
    before, after = (
        render(**spec["values"], **{section: {key: {name: checksum}}}, checkUpgrade=False) for checksum in "ab"
    )
    assert _job_phases(after) == {"setup": "Sync"}
    assert [kind for kind, _ in after.keys() - before.keys()] == ["Job"]
    # Argo CD ignores hooks when it decides whether to sync, so another object must change too.
    assert [one for one in before.keys() & after.keys() if before[one] != after[one]] == [
        ("ConfigMap", "files-raftfs-setup")
    ]


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"checkUpgrade": None}, "first installation"),
        ({"members": {"config": {"chunk_grace_s": -1}}}, "members.config: chunk_grace_s"),
        ({"frontend": {"config": {"trusted_proxies": ["all"]}}}, "frontend.config: trusted_proxies"),
    ],
)
def test_the_check_validates_the_configurations(
    values: dict[str, Any],
    message: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    objects = render(**values)
    template = objects[_CHECK]["spec"]["template"]
    annotations = template["metadata"]["annotations"]
    assert annotations["raftfs/members.config"] == objects["ConfigMap", "files-raftfs-members"]["data"]["node.toml"]
    (tmp_path / "config").mkdir()
    for name, text in annotations.items():
        (tmp_path / "config" / Path(name).name).write_text(text)
    [container] = template["spec"]["containers"]
    for variable in container["env"]:
        monkeypatch.setenv(variable["name"], variable["value"].replace("/etc/raftfs", str(tmp_path)))
    words = [word for word in container["command"][1:] if not word.startswith("--endpoint=")]
    status = run([*words, f"--endpoint=https://{free_address()}"])
    assert message in "".join(capfd.readouterr())
    assert (status == 0) == (message == "first installation")
