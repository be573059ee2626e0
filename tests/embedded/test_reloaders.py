"""Only the child of a reloader uses its parent's node. test_guide.py runs the real reloaders."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftfs import Node, NodeConfig
from tests.embedded.nodes import PRELUDE, WAIT_S, configure

PROGRAM = """
with raftfs.Node(config) as node:
    print(node.wait_ready().role, node.url)
"""


def enter_in_child(config: NodeConfig, *, is_reloaded: bool = True, close_fds: bool = False) -> str:
    command = [sys.executable, "-W", "error", "-c", PRELUDE + PROGRAM, config.model_dump_json(exclude_unset=True)]
    environment = os.environ | ({"RUN_MAIN": "true"} if is_reloaded else {})
    result = subprocess.run(
        command, env=environment, close_fds=close_fds, capture_output=True, text=True, timeout=WAIT_S, check=False
    )
    return result.stdout + result.stderr


@pytest.mark.deep
def test_only_a_reloaded_program_with_the_same_configuration_shares_the_node(tmp_path: Path) -> None:
    (config,) = configure(tmp_path)
    variables = set(os.environ)
    with Node(config) as node:
        assert enter_in_child(config) == f"leader {node.url}\n"
        assert "is in use" in enter_in_child(config, is_reloaded=False)
        assert "is in use" in enter_in_child(config, close_fds=True)
        assert "has changed" in enter_in_child(config.model_copy(update={"cluster_id": "other"}))
        assert node.wait_ready(WAIT_S).is_leader
    assert set(os.environ) == variables
