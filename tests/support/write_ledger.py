"""Records write attempts and their outcomes, and checks that no acknowledged write was lost.

Every attempt writes unique bytes, so the bytes that are read back identify the attempt.
"""

import http.client
import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from types import TracebackType
from typing import Literal, Self

from raftfs.limits import BUFFERED_BODY_BYTES_MAX
from tests.support.http_requests import HttpResponse, fetch, send, sha256

Outcome = Literal["acknowledged", "refused", "unknown"]
Fetch = Callable[[str], str | None]
"""Returns the SHA-256 of the file at a path, or None if there is none."""

PAUSE_S = 0.05
"""Each client's pause after a write, which leaves CPU time for nodes that are starting."""

_SLOT_PATHS = 3


@dataclass(frozen=True)
class WriteAttempt:
    sha256: str
    size: int
    outcome: Outcome
    detail: str


@dataclass
class WriteLedger:
    """Write attempts by path, in order. Each path must have only one writer at a time."""

    attempts: dict[str, list[WriteAttempt]] = field(default_factory=dict)
    acknowledged: int = 0
    longest_pause_s: float = 0.0
    _last_s: float = field(default_factory=time.monotonic)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def write(self, url: str, path: str, data: bytes, *, chunked: bool = False) -> Outcome:
        """Send one PUT without retries, and record its outcome."""
        body = iter([data[at : at + 65536] for at in range(0, len(data), 65536)]) if chunked else data
        try:
            outcome, detail = classify(send(url, "PUT", f"/v1/files{path}", body=body))
        except ConnectionRefusedError as error:
            outcome, detail = "refused", str(error)
        except (OSError, http.client.HTTPException) as error:
            outcome, detail = "unknown", repr(error)
        self.record(path, WriteAttempt(sha256(data), len(data), outcome, detail))
        return outcome

    def record(self, path: str, attempt: WriteAttempt) -> None:
        with self._lock:
            self.attempts.setdefault(path, []).append(attempt)
            if attempt.outcome == "acknowledged":
                self.acknowledged += 1
                now_s = time.monotonic()
                self.longest_pause_s = max(self.longest_pause_s, now_s - self._last_s)
                self._last_s = now_s

    def reset_longest_pause(self) -> None:
        """Restart the measurement of the longest gap between acknowledgements, from the most recent one."""
        with self._lock:
            self.longest_pause_s = 0.0

    def check(self, fetch_sha256: Fetch) -> list[str]:
        """Return complaints about the current contents; empty if all guarantees hold.

        A path must hold its last acknowledged bytes, the bytes of an attempt with an unknown outcome (which may take
        effect late), or nothing if no write was acknowledged. Unknown or rejected bytes are a violation.
        """
        complaints = []
        with self._lock:
            attempts = {path: list(writes) for path, writes in self.attempts.items()}
        for path, writes in attempts.items():
            found = fetch_sha256(path)
            acknowledged = [attempt.sha256 for attempt in writes if attempt.outcome == "acknowledged"]
            allowed: set[str | None] = {attempt.sha256 for attempt in writes if attempt.outcome == "unknown"}
            allowed.add(acknowledged[-1] if acknowledged else None)
            if found in allowed:
                continue
            if found is None:
                complaints.append(f"{path}: lost, acknowledged {len(acknowledged)} times")
            elif found in acknowledged:
                complaints.append(f"{path}: an older acknowledged version")
            elif any(found == attempt.sha256 for attempt in writes):
                complaints.append(f"{path}: the bytes of a write that was refused")
            else:
                complaints.append(f"{path}: bytes that nobody wrote, sha256 {found}")
        return complaints

    def visible_failures(self) -> list[str]:
        """Return the writes that were not acknowledged although they were small enough for the cluster to retry."""
        return [
            f"{path}: {attempt}"
            for path, made in self.attempts.items()
            for attempt in made
            if attempt.outcome != "acknowledged" and attempt.size <= BUFFERED_BODY_BYTES_MAX
        ]

    def __str__(self) -> str:
        writes = [attempt for attempts in self.attempts.values() for attempt in attempts]
        outcomes = Counter(attempt.outcome for attempt in writes)
        total = sum(attempt.size for attempt in writes if attempt.outcome == "acknowledged")
        others = [f"{one.detail} ({one.size} bytes)" for one in writes if one.outcome != "acknowledged"]
        return f"{len(self.attempts)} paths, {dict(outcomes)}, {total / 1e6:.0f} MB acknowledged, others {others[:20]}"


def classify(response: HttpResponse) -> tuple[Outcome, str]:
    """Return the outcome that a response implies. A 4xx is a bug in the test, and raises AssertionError."""
    assert response.status in (200, 201, 502, 503, 504, 507), str(response)
    detail = f"{response.status} {response.code}"
    if response.status in (200, 201):
        return "acknowledged", detail
    return ("refused" if response.outcome == "not_applied" else "unknown"), detail


def fetcher(url: str, query: str = "") -> Fetch:
    """Return a function that hashes files through one server. It raises AssertionError unless it gets 200 or 404."""

    def fetch_sha256(path: str) -> str | None:
        response = fetch(url, path, query)
        if response.status == 404:
            return None
        assert response.status == 200, f"{path}: {response}"
        return response.sha256

    return fetch_sha256


class Writers:
    """Clients that write continuously during a ``with`` block: small, medium and multi-chunk files, to new paths and to
    a few reused ones, with and without a Content-Length."""

    def __init__(self, ledger: WriteLedger, url: str, *, seed: int, clients: int = 6, large: bool = True) -> None:
        print(f"seed of the writers: {seed}")
        self._ledger, self._url, self._large = ledger, url, large
        self._stop = threading.Event()
        self._failed: list[BaseException] = []
        self._threads = [threading.Thread(target=self._run, args=(seed, n), daemon=True) for n in range(clients)]

    def _run(self, seed: int, number: int) -> None:
        rng = random.Random(f"{seed}/{number}")
        round_number = 0
        try:
            while not self._stop.is_set():
                round_number += 1
                name = f"slot{rng.randrange(_SLOT_PATHS)}" if rng.random() < 0.3 else f"file{round_number}"
                data = rng.randbytes(self._pick_size(rng))
                path = f"/w{seed}-{number}-{name}"
                self._ledger.write(self._url, path, data, chunked=rng.random() < 0.2)
                self._stop.wait(PAUSE_S)
        except BaseException as error:
            self._failed.append(error)

    def _pick_size(self, rng: random.Random) -> int:
        kind = rng.random()
        if kind < 0.70:
            return rng.randrange(20_000)
        if kind < 0.95 or not self._large:
            return rng.randrange(66_000, 400_000)
        return rng.randrange(4_300_000, 9_000_000)

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join(timeout=120)
        if error is None:
            assert not self._failed, self._failed
            assert not any(thread.is_alive() for thread in self._threads), "a request hangs"
