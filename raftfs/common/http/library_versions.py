"""A startup check for libraries that are too old for a server. Clients accept older versions, and pip only warns when
it leaves an even older one installed."""

from __future__ import annotations

import re
from typing import Final

import aiohttp
import msgspec
import pydantic

from raftfs.errors import ConfigError

MINIMUM_VERSIONS: Final = {"aiohttp": "3.13.4", "msgspec": "0.20", "pydantic": "2.9"}
"""The oldest libraries that a server supports. Older aiohttp versions accept any number of headers; see pyproject.toml
for the defects of the others."""


def check_library_versions() -> None:
    """Raise ConfigError if a library is too old."""
    installed = {"aiohttp": aiohttp.__version__, "msgspec": msgspec.__version__, "pydantic": pydantic.VERSION}
    for name, version in installed.items():
        if parse_version(version) < parse_version(MINIMUM_VERSIONS[name]):
            raise ConfigError(
                f"{name} {version} is installed, and a server needs {MINIMUM_VERSIONS[name]} or newer; "
                f"run: pip install '{name}>={MINIMUM_VERSIONS[name]}'"
            )


def parse_version(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:3]]
