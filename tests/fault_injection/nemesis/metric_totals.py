"""Totals of the nodes' counters, which show that a run has exercised a feature."""

import asyncio
import re
import ssl
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import aiohttp

_POLL_S: Final = 1.0
_LOCAL_READS_SAMPLE: Final = re.compile(r'^raftfs_local_reads_total\{.*result="(\w+)".*\} (\S+)$', re.MULTILINE)
_RELAYED_SAMPLE: Final = re.compile(r"^raftfs_chunks_relayed_total\S* (\S+)$", re.MULTILINE)


class MetricTotals:
    """Sums the nodes' local reads (by result) and relayed chunks, except what a node counts just before it dies."""

    def __init__(self, node_urls: Mapping[str, str], tls: ssl.SSLContext | bool, headers: Mapping[str, str]) -> None:
        self._tls = tls
        self._headers = headers
        self._node_urls = node_urls
        self._last_values: Counter[tuple[str, str]] = Counter()  # by node and series
        self.local_reads: Counter[str] = Counter()
        self.relayed_chunks = 0

    async def run(self) -> None:
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=_POLL_S)) as session:
            while True:
                await asyncio.gather(*(self._poll(session, node) for node in self._node_urls))
                await asyncio.sleep(_POLL_S)

    async def _poll(self, session: aiohttp.ClientSession, node: str) -> None:
        with suppress(aiohttp.ClientError, TimeoutError):
            async with session.get(
                f"{self._node_urls[node]}/metrics", headers=self._headers, ssl=self._tls
            ) as response:
                self.add(node, await response.text())

    def add(self, node: str, metrics: str) -> None:
        for result, text in _LOCAL_READS_SAMPLE.findall(metrics):
            self.local_reads[result] += self._increase(node, result, text)
        for text in _RELAYED_SAMPLE.findall(metrics):
            self.relayed_chunks += self._increase(node, "relayed chunks", text)

    def _increase(self, node: str, series: str, text: str) -> int:
        value = int(float(text))
        last = self._last_values[node, series]
        self._last_values[node, series] = value
        has_restarted = value < last
        return value if has_restarted else value - last
