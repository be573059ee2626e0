"""Reads the configuration of a cluster."""

import time
from collections.abc import Collection
from typing import Final, NamedTuple

from raftfs.client import AsyncClient
from raftfs.client.http.request import Request
from raftfs.common.redaction import RedactedDict
from raftfs.copying.portable.configuration import NOUNS, SECTIONS, parse_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.models.configuration import Configuration, ConfigurationPage, Section

CONFIGURATION_READS_MAX: Final = 3  # of a configuration that changes between its pages; the last read is accepted
# A poller then reads the configuration again, as records also end by themselves.
CONFIGURATION_CACHE_S_MAX: Final = 60.0


async def read_configuration(
    client: AsyncClient,
    omissions: Omissions,
    sections: Collection[Section] = SECTIONS,
    *,
    unrequested_reason: str | None = None,
) -> Configuration:
    """Return these sections and the counters. A section that the client may not read is None and is reported. With
    ``unrequested_reason``, the records of bindings, credentials and share links are also counted and reported if they
    were not requested. Raises Forbidden without ``reader:/``."""
    return await ConfigurationPoller(client, sections, unrequested_reason=unrequested_reason).read(omissions)


class _Export(NamedTuple):
    """``expires_s``: the monotonic time until which the export may be reused, if its ``stamp`` is still current."""

    configuration: Configuration
    omissions: Omissions
    stamp: str
    expires_s: float


class ConfigurationPoller:
    """Reads these sections repeatedly. While they do not change, a read costs one small request and exports nothing."""

    def __init__(
        self,
        client: AsyncClient,
        sections: Collection[Section],
        *,
        unrequested_reason: str | None = None,
        is_choice: bool = False,
    ) -> None:
        self._client = client
        self._sections = sections
        self._unrequested_reason = unrequested_reason
        self._is_choice = is_choice  # the operator has left the other sections out
        self._last: _Export | None = None

    async def read(self, omissions: Omissions) -> Configuration:
        """Like ``read_configuration``. The counters and the times of last use may be out of date."""
        self._last = await self._export()
        omissions.extend(self._last.omissions)
        return self._last.configuration

    async def _export(self) -> _Export:
        last = self._last
        if last is not None and time.monotonic() < last.expires_s:
            first = await self._fetch_page(stamp=last.stamp)
            if first.unchanged:
                return last
        else:
            first = await self._fetch_page()

        pages = await self._fetch_following(first)
        for _ in range(CONFIGURATION_READS_MAX - 1):
            if len(pages) == 1 or pages[-1].unchanged:
                break
            pages = await self._fetch_following(await self._fetch_page())
        omissions = Omissions()
        configuration = self._join_pages(pages, omissions)
        return _Export(configuration, omissions, pages[0].stamp, time.monotonic() + CONFIGURATION_CACHE_S_MAX)

    async def _fetch_following(self, first: ConfigurationPage) -> list[ConfigurationPage]:
        pages = [first]
        while (cursor := pages[-1].next) is not None:
            pages.append(await self._fetch_page(cursor=cursor, stamp=first.stamp))
        return pages

    async def _fetch_page(self, **query: str) -> ConfigurationPage:
        query["sections"] = ",".join(self._sections)
        return await self._client._fetch_json(Request("GET", "/v1/configuration", query=query), ConfigurationPage)

    def _join_pages(self, pages: list[ConfigurationPage], omissions: Omissions) -> Configuration:
        fields = RedactedDict()
        for page in pages:
            added = RedactedDict(page.joined_configuration())
            for name in added:
                fields[name] = fields[name] + added[name] if name in fields else added[name]
            for setting in page.malformed:
                omissions.add("bucket setting", "its value is malformed: set it again", setting)
        for section, count in pages[0].withheld.items():
            if section not in NOUNS:
                omissions.add("record", f"the section {section} is unknown: use a newer release of raftfs", count=count)
            elif section in self._sections:
                omissions.add(NOUNS[section], "exporting this requires the permission admin:/", count=count)
            elif self._unrequested_reason is not None:
                omissions.add(NOUNS[section], self._unrequested_reason, count=count, is_expected=self._is_choice)
        return parse_configuration(fields, omissions)
