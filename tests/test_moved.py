"""Modules that have moved can still be imported by the names that they had in released versions."""

from __future__ import annotations

import subprocess
import sys
from importlib import import_module

import pytest

from raftfs.moved import ALIASES, current_name


@pytest.mark.parametrize("name", ALIASES)
def test_both_names_lead_to_one_module(name: str) -> None:
    assert import_module(f"raftfs.{name}") is import_module(f"raftfs.{ALIASES[name]}")


def test_modules_in_a_package_that_has_moved() -> None:
    done = subprocess.run(
        [sys.executable, "-c", "from raftfs.state.tree import Tree; from raftfs.server.state import tree; "
         "assert tree.Tree is Tree; import raftfs.service.node as node; assert node.Node"], check=False,
    )  # fmt: skip
    assert done.returncode == 0


def test_what_never_was_there_is_not_found() -> None:
    assert current_name("raftfs.client") is None
    with pytest.raises(ModuleNotFoundError):
        import_module("raftfs.state.nothing")
