"""How many requests the library's compound calls send."""

import re
import urllib.request
from collections import Counter
from collections.abc import Callable

from raftfs import Client, ReadingTransaction

_COUNT = re.compile(r'raftfs_http_request_seconds_count\{.*route="(files|dirs|leases?|waiters)".*\} (\S+)')
_TRIES = 5


def served(url: str) -> Counter[str]:
    with urllib.request.urlopen(f"{url}/metrics") as response:
        text = response.read().decode()
    counts = Counter[str]()
    for route, count in _COUNT.findall(text):
        counts[route] += int(float(count))
    return counts


def count_requests(url: str, work: Callable[[int], None]) -> Counter[str]:
    """Return the requests of ``work`` by route. A busy machine causes retries, so this is the best of several runs."""
    runs = []
    for number in range(_TRIES):
        before = served(url)
        work(number)
        runs.append(served(url) - before)
    return min(runs, key=Counter.total)


def test_written_file_takes_one_lookup_and_one_write(blocking: Client, server_url: str, folder: str) -> None:
    def write(number: int) -> None:
        with blocking.open(f"{folder}/{number}", "wb") as file:
            file.write(b"data")

    blocking.mkdir(folder)
    assert count_requests(server_url, write) == {"files": 2}, "new files"
    assert count_requests(server_url, write) == {"files": 2}, "existing files"


def test_free_lease_takes_one_acquisition_and_one_release(blocking: Client, server_url: str, folder: str) -> None:
    def hold(number: int) -> None:
        with blocking.lease(folder, ttl_s=3600):
            pass

    assert count_requests(server_url, hold) == {"leases": 1, "lease": 1}


def test_source_of_a_move_into_a_directory_is_looked_up_once(blocking: Client, server_url: str, folder: str) -> None:
    blocking.mkdir(f"{folder}/d", parents=True)
    for number in range(20):
        blocking.write(f"{folder}/queue/{number}", b"", parents=True)

    def move(tx: ReadingTransaction) -> None:
        for number in range(20):
            if not tx.exists(f"{folder}/d/{number}"):
                tx.rename(f"{folder}/queue/{number}", f"{folder}/d/")

    before = served(server_url)
    blocking.transact(move)
    assert (served(server_url) - before).total() < 4 * 20
