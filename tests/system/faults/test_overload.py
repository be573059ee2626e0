"""On an overloaded machine, responses may be slow or be rejections, but they are never wrong."""

from __future__ import annotations

import os
import secrets
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.support.clusters import running, settle
from tests.support.http_requests import ask, sha256
from tests.support.write_ledger import Attempt, Ledger, classify, fetcher

_CLIENTS = 64
_WRITES = 10
_LOOPS = 6
_LOOP = "import os\nparent = os.getppid()\nwhile os.getppid() == parent: pass"


@contextmanager
def busy_loops() -> Iterator[None]:
    """Keep all cores busy."""
    loops = [subprocess.Popen([sys.executable, "-c", _LOOP]) for _ in range(_LOOPS * (os.cpu_count() or 1))]
    try:
        yield
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()


def test_answers_of_a_busy_machine_are_right_or_say_when_to_come_again() -> None:
    ledger = Ledger()
    with running() as cluster:

        def write(client: int) -> None:
            for number in range(_WRITES):
                path, data = f"/{client}-{number % 3}", secrets.token_bytes(1000)
                answer = ask(cluster.url, "PUT", f"/v1/files{path}", body=data, headers={"Raftfs-Timeout": "2"})
                ledger.note(path, Attempt(sha256(data), len(data), *classify(answer)))
                assert answer.status != 503 or answer.headers["retry-after"], str(answer)
                found = ask(cluster.url, "GET", f"/v1/files{path}", headers={"Raftfs-Timeout": "2"})
                assert found.status in (200, 404, 503, 504), str(found)
                if answer.status in (200, 201) and found.status in (200, 404):
                    assert found.body == data

        with busy_loops(), ThreadPoolExecutor(_CLIENTS) as clients:
            for _ in clients.map(write, range(_CLIENTS)):
                pass
        print(ledger)
        settle(cluster)
        assert not ledger.check(fetcher(cluster.url))
