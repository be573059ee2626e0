"""Which access modes of the CSI specification give a pod a writable mount."""

import pytest

from raftfs.errors import InvalidRequest
from raftfs.interfaces.csi.node.messages import Choice, MountAccess, PublishRequest, VolumeCapability
from raftfs.interfaces.csi.node.service import is_read_only


def publish_request(mode: Choice | None, *, read_only: bool = False) -> PublishRequest:
    return PublishRequest(capability=VolumeCapability(MountAccess(), mode), read_only=read_only)


@pytest.mark.parametrize(
    ("mode", "expected"),
    [
        pytest.param(1, False, id="SINGLE_NODE_WRITER"),
        pytest.param(2, True, id="SINGLE_NODE_READER_ONLY"),
        pytest.param(3, True, id="MULTI_NODE_READER_ONLY"),
        pytest.param(4, False, id="MULTI_NODE_SINGLE_WRITER"),
        pytest.param(5, False, id="MULTI_NODE_MULTI_WRITER"),
        pytest.param(6, False, id="SINGLE_NODE_SINGLE_WRITER"),
        pytest.param(7, False, id="SINGLE_NODE_MULTI_WRITER"),
    ],
)
def test_only_a_writer_mode_is_writable(mode: int, expected: bool) -> None:
    assert is_read_only(publish_request(Choice(mode))) is expected
    assert is_read_only(publish_request(Choice(mode), read_only=True))


@pytest.mark.parametrize("mode", [None, Choice(0), Choice(8)])
def test_a_missing_or_unknown_mode_is_rejected(mode: Choice | None) -> None:
    with pytest.raises(InvalidRequest, match="access mode is missing or unknown"):
        is_read_only(publish_request(mode))
