"""The set ``s3_clients`` with TLS on all connections of both systems, as a user whose policy allows one bucket."""

from __future__ import annotations

from bench.run import Run
from bench.sets import s3_clients


def measure(run: Run) -> None:
    s3_clients.measure(run, secure=True)
