"""The module names that earlier releases documented can still be imported and run."""

import subprocess
import sys
from importlib import import_module

import pytest

from raftfs.compatibility.import_aliases import ALIASES, resolve_alias


def test_an_alias_and_its_target_are_the_same_module():
    for alias, target in ALIASES.items():
        assert import_module(f"raftfs.{alias}") is import_module(f"raftfs.{target}")


def test_the_alias_of_a_package_applies_to_its_modules():
    program = "from raftfs.api.openapi import document as a; from raftfs.server.api.openapi import document as b"
    subprocess.run([sys.executable, "-c", f"{program}; assert a is b"], check=True)


@pytest.mark.sample(1)
@pytest.mark.parametrize("program", ["simulate", "powercut"])
def test_a_program_runs_under_its_alias(program):
    command = [sys.executable, "-m", f"raftfs.testing.{program}", "--help"]
    assert "--seed" in subprocess.run(command, check=True, capture_output=True, text=True).stdout


def test_an_unknown_module_is_not_found():
    assert resolve_alias("raftfs.client") is None
    with pytest.raises(ModuleNotFoundError):
        import_module("raftfs.state.nothing")
