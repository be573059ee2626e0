"""Measures the removal of a directory with very many files: the time of the command, and the latency of other writes
until its data are deleted."""

from __future__ import annotations

import argparse
import asyncio
import time
from contextlib import closing

from bench import load
from bench.frame import SIZE_BYTES, measured
from bench.many_files import put_all
from raftfs.client import Client
from raftfs.server.state import Reader
from raftfs.testing import LocalCluster

_FIRST = 1000  # files that are put; the others are copies of these
_POLL_S = 0.5


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--files", type=int, default=100_000, help="number of files to remove (default 100000)")
    parser.add_argument("--rate", type=float, default=50, help="writes per second of other clients (default 50)")
    parser.add_argument(
        "--seconds", type=float, default=15, help="time of these writes before the removal (default 15)"
    )
    with measured(parser, collect_period_s=1) as (cluster, options), cluster.client() as client:
        _measure(cluster, client, options)


def _measure(cluster: LocalCluster, client: Client, options: argparse.Namespace) -> None:
    asyncio.run(put_all(cluster.url, _FIRST, 10))  # into /many/0
    for number in range(1, options.files // _FIRST):
        client.copy("/many/0", f"/many/{number}", timeout=120)
    begun = time.perf_counter()
    client.remove("/many", recursive=True)
    print(f"removing {options.files // _FIRST * _FIRST} files took {(time.perf_counter() - begun) * 1000:.1f} ms")
    begun = time.perf_counter()
    client.undelete("/many")
    print(f"bringing them back took {(time.perf_counter() - begun) * 1000:.1f} ms")
    client.remove("/many", recursive=True)
    steady = {"clients": 8, "rate": options.rate}
    with load.running(cluster.url, load.put(SIZE_BYTES), **steady) as before:
        time.sleep(options.seconds)
    with load.running(cluster.url, load.put(SIZE_BYTES), **steady) as meanwhile:
        begun = time.monotonic()
        client.cluster_configure({"history_age_s": 0})  # what was removed is over now
        with closing(Reader(cluster.data_dir(cluster.leader()) / "state.db")) as reader:
            while reader.is_prune_due(round(time.time() * 1000)):
                time.sleep(_POLL_S)
        took_s = time.monotonic() - begun
    print(f"writes of {SIZE_BYTES} bytes before      {before.result}")
    print(f"writes while nodes let go of them {meanwhile.result}")
    print(f"that took {took_s:.0f} s")


if __name__ == "__main__":
    main()
