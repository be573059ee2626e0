"""Counts the requests for files and the log entries that some work costs a cluster."""

import re
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

_REQUESTS = re.compile(
    r'^raftfs_http_request_seconds_count\{.*route="(?:files|dirs|transactions|rename|copy|(?:export|forget)[^"]*)"'
    r".*\} (\S+)",
    re.M,
)
_COMMIT_INDEX = re.compile(r"^raftfs_raft_commit_index (\S+)", re.M)


@dataclass
class Cost:
    requests: int = 0
    entries: int = 0


def _read_counters(node_urls: Iterable[str]) -> Cost:
    total = Cost()
    for url in node_urls:
        with urllib.request.urlopen(f"{url}/metrics") as response:
            text = response.read().decode()
        total.requests += sum(int(float(count)) for count in _REQUESTS.findall(text))
        total.entries = max(total.entries, int(float(_COMMIT_INDEX.findall(text)[0])))
    return total


@contextmanager
def counting(*node_urls: str) -> Iterator[Cost]:
    """Yield the cost of the block, which is filled in when it ends."""
    before = _read_counters(node_urls)
    cost = Cost()
    yield cost
    after = _read_counters(node_urls)
    cost.requests = after.requests - before.requests
    cost.entries = after.entries - before.entries
