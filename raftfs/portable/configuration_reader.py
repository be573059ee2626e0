"""Reads the configuration of a cluster."""

from __future__ import annotations

from collections.abc import Collection

from raftfs.client import AsyncClient
from raftfs.models.configuration import Configuration, Section
from raftfs.portable.configuration import SECTIONS
from raftfs.portable.omissions import Omissions


async def read_configuration(
    client: AsyncClient,
    omissions: Omissions,
    sections: Collection[Section] = SECTIONS,
    *,
    unrequested_reason: str | None = None,
) -> Configuration:
    """Return these sections and the counters. A section that the client may not read, or that the cluster cannot
    export, is None and is reported. With ``unrequested_reason``, the records of bindings, credentials and share links
    are also counted and reported if they were not requested."""
    raise NotImplementedError


class ConfigurationPoller:
    """Reads these sections repeatedly. While they do not change, a read costs one small request and exports nothing."""

    def __init__(self, client: AsyncClient, sections: Collection[Section]) -> None:
        self._client = client
        self._sections = sections

    async def read(self, omissions: Omissions) -> Configuration:
        """Like ``read_configuration``. The counters and the times of last use may be out of date."""
        raise NotImplementedError
