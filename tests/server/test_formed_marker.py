"""A ``formed_marker`` that cannot be checked never counts as absent, which would let an empty node form a cluster."""

from pathlib import Path

import pytest

from raftfs.config import MemberConfig, NodeConfig
from raftfs.errors import ConfigError


def config_with_marker(marker: Path) -> NodeConfig:
    member = MemberConfig(id="n1", peer="127.0.0.1:1", url="http://127.0.0.1:2")
    return NodeConfig(id="n1", cluster_id="c", data_dir=Path("/unused"), members=[member], formed_marker=marker)


def test_marker_that_cannot_be_checked_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "loop").symlink_to("loop")
    with pytest.raises(ConfigError, match="cannot check formed_marker"):
        _ = config_with_marker(tmp_path / "loop" / "formed").is_marked_as_formed


def test_dangling_link_counts_as_a_marker(tmp_path: Path) -> None:
    config = config_with_marker(tmp_path / "formed")
    assert not config.is_marked_as_formed
    (tmp_path / "formed").symlink_to(tmp_path / "unmounted" / "formed")
    assert config.is_marked_as_formed
