"""On an overloaded machine, responses may be slow or be rejections, but they are never wrong."""

import os
import secrets
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.support.clusters import run_cluster, verify_converged
from tests.support.http_requests import send, sha256
from tests.support.write_ledger import WriteAttempt, WriteLedger, classify, fetcher

_CLIENTS = 64
_WRITES_PER_CLIENT = 10
_LOOPS_PER_CORE = 6
_BUSY_LOOP_SCRIPT = "import os\nparent = os.getppid()\nwhile os.getppid() == parent: pass"


@contextmanager
def busy_loops() -> Iterator[None]:
    """Keep all cores busy."""
    loops = [
        subprocess.Popen([sys.executable, "-c", _BUSY_LOOP_SCRIPT])
        for _ in range(_LOOPS_PER_CORE * (os.cpu_count() or 1))
    ]
    try:
        yield
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()


def test_overloaded_cluster_responds_correctly_or_with_retry_after() -> None:
    ledger = WriteLedger()
    with run_cluster() as cluster:

        def write(client: int) -> None:
            for number in range(_WRITES_PER_CLIENT):
                path, data = f"/{client}-{number % 3}", secrets.token_bytes(1000)
                response = send(cluster.url, "PUT", f"/v1/files{path}", body=data, headers={"Raftfs-Timeout": "2"})
                ledger.record(path, WriteAttempt(sha256(data), len(data), *classify(response)))
                assert response.status != 503 or response.headers["retry-after"], str(response)
                found = send(cluster.url, "GET", f"/v1/files{path}", headers={"Raftfs-Timeout": "2"})
                assert found.status in (200, 404, 503, 504), str(found)
                if response.status in (200, 201) and found.status in (200, 404):
                    assert found.body == data

        with busy_loops(), ThreadPoolExecutor(_CLIENTS) as clients:
            for _ in clients.map(write, range(_CLIENTS)):
                pass
        print(ledger)
        verify_converged(cluster)
        assert not ledger.check(fetcher(cluster.url))
