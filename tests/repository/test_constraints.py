"""The pinned versions cover every dependency of a server, and are the ones that these tests run with."""

import sys
from importlib import metadata
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.repository import ROOT


def applicable(lines, extra=""):
    requirements = [Requirement(line) for line in lines if not line.startswith("#")]
    return [one for one in requirements if one.marker is None or one.marker.evaluate({"extra": extra})]


@pytest.mark.skipif(not Path(sys.prefix, "made-from").exists(), reason="tox installs other versions on purpose")
def test_every_dependency_is_installed_in_its_pinned_version() -> None:
    lines = (ROOT / "deploy/roles/raftfs/files/constraints.txt").read_text().splitlines()
    pinned = {canonicalize_name(one.name): str(one.specifier) for one in applicable(lines)}
    installed = {}
    pending = applicable(metadata.requires("raftfs"), extra="csi")
    while pending:
        name = canonicalize_name(pending.pop().name)
        if name not in installed:
            installed[name] = f"=={metadata.version(name)}"
            pending += applicable(metadata.requires(name) or [])
    assert installed == pinned, "run `make constraints`"
