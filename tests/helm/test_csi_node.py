"""The DaemonSets of the CSI driver."""

import pytest

from raftfs import limits
from tests.support.helm import render

pytestmark = pytest.mark.cluster

_MOUNTER, _PLUGIN = (("DaemonSet", f"files-raftfs-csi-{name}") for name in ("mounter", "node"))


def test_an_upgrade_changes_the_plugin_but_not_the_mounter() -> None:
    csi = {"enabled": True, "node": {"mounterImage": "localhost/raftfs:old"}}
    before = render(csi=csi)
    after = render(csi=csi, image={"repository": "localhost/raftfs", "tag": "new"}, members={"replicas": 5})
    assert before[_PLUGIN] != after[_PLUGIN]
    assert before[_MOUNTER] == after[_MOUNTER]
    assert after[_MOUNTER]["spec"]["updateStrategy"] == {"type": "OnDelete"}


def test_the_limits_reach_the_plugin_and_leave_the_mounter_unchanged() -> None:
    before = render(csi={"enabled": True})
    after = render(csi={"enabled": True, "node": {"maxVolumes": 8, "limits": {"unsavedTotalSize": "5Gi"}}})
    assert before[_MOUNTER] == after[_MOUNTER]
    command = after[_PLUGIN]["spec"]["template"]["spec"]["containers"][0]["command"]
    assert command[-6:] == [
        "--max-volumes=8",
        f"--memory={limits.CSI_MEMORY_BYTES_DEFAULT >> 20}Mi",
        f"--temp-size={limits.CSI_TEMP_BYTES_DEFAULT >> 30}Gi",
        f"--unsaved-expiry={limits.CSI_UNSAVED_EXPIRY_S_DEFAULT / 86_400:.0f}d",
        f"--unsaved-size={limits.CSI_UNSAVED_BYTES_DEFAULT >> 20}Mi",
        "--unsaved-total-size=5Gi",
    ]


def test_the_nodes_get_no_secret_but_the_ca_certificate() -> None:
    objects = render(csi={"enabled": True})
    for daemon_set in (_MOUNTER, _PLUGIN):
        volumes = objects[daemon_set]["spec"]["template"]["spec"]["volumes"]
        from_api = [volume for volume in volumes if not {"hostPath", "emptyDir"} & volume.keys()]
        assert [volume["secret"]["items"] for volume in from_api] == [[{"key": "ca.crt", "path": "ca.crt"}]]
    rules = objects["ClusterRole", "csi.raftfs-node"]["rules"]
    assert [rule["resources"] for rule in rules] == [["pods/eviction"], ["events"]]
