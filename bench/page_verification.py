"""Compares a node's CPU time per request with that of another checkout, such as one that does not verify pages as they
are read: ``python -m bench.page_verification CHECKOUT [DIRECTORIES]``. Linux only.

Both nodes run at once and get the same short batches in turn, so other load on the machine affects them alike.
"""

import random
import statistics
import sys
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlsplit

from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command

BATCHES = 120
FILES_PER_DIRECTORY = 500
DATA = bytes(4096)
METADATA = {"note": "x" * 500}  # makes the database large without many files


class Node:
    """A single server with ``directories`` full directories, and a connection to it."""

    def __init__(self, cluster: LocalCluster, checkout: Path, directories: int) -> None:
        with cluster.client(deadline_s=120) as client:
            for number in range(FILES_PER_DIRECTORY):
                client.write(f"/0/{number}", DATA, parents=True, metadata=METADATA)
            for number in range(1, directories):
                client.copy("/0", f"/{number}")
        cluster.stop("n1")
        cluster.start("n1", program=["env", f"PYTHONPATH={checkout}", *raftfs_command()])
        self.database_bytes = (cluster.data_dir("n1") / "state.db").stat().st_size
        self.http = HTTPConnection(urlsplit(cluster.url_of("n1")).netloc)
        self._threads = Path(f"/proc/{cluster.pid('n1')}/task")
        self._directories = directories
        self._rng = random.Random(1)

    def close(self) -> None:
        self.http.close()

    def cpu_us(self, operation: Callable[[Node], None], count: int) -> float:
        before_ns = self._cpu_ns()
        for _ in range(count):
            operation(self)
        return (self._cpu_ns() - before_ns) / 1000 / count

    def _cpu_ns(self) -> int:
        return sum(int(path.read_text().split()[0]) for path in self._threads.glob("*/schedstat"))

    def _request(self, method: str, target: str, body: bytes | None = None) -> None:
        self.http.request(method, target, body)
        response = self.http.getresponse()
        text = response.read()
        assert response.status in (200, 201), text

    def _random_file(self) -> str:
        return f"/v1/files/{self._rng.randrange(self._directories)}/{self._rng.randrange(FILES_PER_DIRECTORY)}"

    def put(self) -> None:
        self._request("PUT", self._random_file(), DATA)

    def get(self) -> None:
        self._request("GET", self._random_file())

    def list(self) -> None:
        self._request("GET", f"/v1/dirs/{self._rng.randrange(self._directories)}?limit=100")

    def put_and_get(self) -> None:
        """The worst case, because every commit empties the page caches of SQLite's readers."""
        self.put()
        self.get()

    def put_and_ten_gets(self) -> None:
        self.put()
        for _ in range(10):
            self.get()


def main(other_checkout: Path, directories: int) -> None:
    workloads = {Node.get: 30, Node.list: 5, Node.put: 15, Node.put_and_get: 8, Node.put_and_ten_gets: 2}
    with (
        LocalCluster(1) as first,
        LocalCluster(1) as second,
        closing(Node(first, other_checkout, directories)) as other,
        closing(Node(second, Path(__file__).parent.parent, directories)) as this,
    ):
        print(f"{directories * FILES_PER_DIRECTORY} files, a database of {this.database_bytes / 1e6:.0f} MB")
        for operation, count in workloads.items():
            batches = [(other.cpu_us(operation, count), this.cpu_us(operation, count)) for _ in range(BATCHES)]
            other_us, this_us = map(statistics.fmean, zip(*batches, strict=True))
            change = this_us / other_us - 1
            print(f"{operation.__name__}: {other_us:.0f} µs there, {this_us:.0f} µs here ({change:+.1%})", flush=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]).absolute(), int(sys.argv[2]) if sys.argv[2:] else 10)
