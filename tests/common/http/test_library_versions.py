"""A server does not start if an installed library is too old to work correctly."""

from __future__ import annotations

import tomllib

import pytest

from raftfs.common.http.library_versions import MINIMUM_VERSIONS, parse_version
from raftfs.config import FrontendConfig
from raftfs.errors import ConfigError
from raftfs.server.frontend import Frontend
from raftfs.testing.ports import free_ports
from tests.support.repository import ROOT

PROJECT = ROOT / "pyproject.toml"


@pytest.mark.parametrize(
    ("library", "attribute", "version"),
    [("pydantic", "VERSION", "2.8.2"), ("aiohttp", "__version__", "3.13.3"), ("msgspec", "__version__", "0.19.0")],
)
async def test_outdated_library_fails_startup_with_an_upgrade_hint(
    monkeypatch: pytest.MonkeyPatch, library: str, attribute: str, version: str
) -> None:
    here, node = free_ports(2)
    frontend = Frontend(FrontendConfig(listen=f"127.0.0.1:{here}", nodes=[f"http://127.0.0.1:{node}"]))
    monkeypatch.setattr(f"{library}.{attribute}", version)
    with pytest.raises(ConfigError, match=rf"{version} is installed.*pip install '{library}>="):
        async with frontend:
            pass


def test_minimum_versions_agree_with_pyproject_and_tox() -> None:
    """Clients need no newer versions than servers, and servers are tested with their minimum versions."""
    needed = dict(
        one.split(">=") for one in tomllib.loads(PROJECT.read_text())["project"]["dependencies"] if ">=" in one
    )
    for name, version in MINIMUM_VERSIONS.items():
        assert parse_version(needed[name]) <= parse_version(version)
    assert f"aiohttp>={MINIMUM_VERSIONS['aiohttp']}" in PROJECT.with_name("tox.ini").read_text()
