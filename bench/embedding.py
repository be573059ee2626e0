"""Compares a thread and a child process for an embedded node: ``python -m bench.embedding``.

An application embeds the leader of three nodes. Another client writes 4 KiB at a time, while the application is idle,
computes in Python, or is blocked in a C call that keeps the GIL. The activities take turns in each round. Each
ends after ``--seconds``, which therefore limits the latency of a stalled write.
"""

import argparse
import asyncio
import ctypes
import logging
import multiprocessing
import os
import statistics
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from multiprocessing.connection import Connection
from pathlib import Path

import uvloop

import raftfs
from raftfs.config import MemberConfig
from raftfs.testing.ports import free_ports

ACTIVITIES = {
    "idle": lambda: time.sleep(0.05),
    "CPU-bound": lambda: sum(number * number for number in range(1_000_000)),
    "blocked": lambda: ctypes.PyDLL(None).sleep(1),
}
WRITE_BYTES = 4096


@dataclass
class Result:
    latencies_ms: list[float] = field(default_factory=list)
    elections: int = 0


@contextmanager
def node_in_thread(config: raftfs.NodeConfig) -> Iterator[None]:
    loop = uvloop.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    node = raftfs.Node(config)
    asyncio.run_coroutine_threadsafe(node.__aenter__(), loop).result()
    yield
    asyncio.run_coroutine_threadsafe(node.__aexit__(), loop).result()


HOSTS = {"thread": node_in_thread, "process": raftfs.Node}


def run_application(host: str, config: raftfs.NodeConfig, commands: Connection, seconds: float) -> None:
    logging.disable(logging.WARNING)
    with HOSTS[host](config):
        while (activity := commands.recv()) is not None:
            commands.send("started")
            end_s = time.monotonic() + seconds
            while time.monotonic() < end_s and not commands.poll():
                ACTIVITIES[activity]()


def set_activity(commands: Connection, activity: str) -> None:
    commands.send(activity)
    commands.recv()


def time_writes(fs: raftfs.Client, seconds: float) -> list[float]:
    latencies_ms = []
    end_s = time.perf_counter() + seconds
    while (start_s := time.perf_counter()) < end_s:
        fs.write(f"/{start_s}", os.urandom(WRITE_BYTES))
        latencies_ms.append(1000 * (time.perf_counter() - start_s))
    return latencies_ms


def measure(host: str, directory: Path, rounds: int, seconds: float) -> dict[str, Result]:
    ports = free_ports(6)
    members = [
        MemberConfig(id=f"n{n}", url=f"http://127.0.0.1:{ports[n]}", peer=f"127.0.0.1:{ports[n + 3]}") for n in range(3)
    ]
    embedded, *others = (
        raftfs.NodeConfig(id=one.id, cluster_id="bench", data_dir=directory / one.id, members=members)
        for one in members
    )
    context = multiprocessing.get_context("spawn")
    commands, theirs = context.Pipe()
    application = context.Process(target=run_application, args=(host, embedded, theirs, seconds), daemon=True)
    application.start()
    theirs.close()
    results = {activity: Result() for activity in ACTIVITIES}
    with ExitStack() as stack:
        observer, _ = (stack.enter_context(raftfs.Node(config)) for config in others)
        fs = stack.enter_context(raftfs.connect([member.url for member in members]))
        for activity in [*ACTIVITIES] * rounds:
            while observer.wait_ready(60).leader != embedded.id:
                fs.admin.cluster.transfer(embedded.id)
            time_writes(fs, 0.3)  # the client finds the leader
            term = observer.status().term
            set_activity(commands, activity)
            results[activity].latencies_ms += time_writes(fs, seconds)
            set_activity(commands, "idle")
            results[activity].elections += observer.wait_ready(60).term - term
        commands.send(None)
        application.join()
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dir", default="/var/tmp", help="a directory on the disk to use, which is not a RAM disk")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1.9, help="of each activity in each round")
    options = parser.parse_args()
    logging.disable(logging.WARNING)  # members report each other as down while they start and stop
    print("| Node in a | Application | Writes | p50 | p99 | Slowest | p50 relative to idle | Elections |")
    print("| --- " * 8 + "|")
    for host in HOSTS:
        with tempfile.TemporaryDirectory(dir=options.dir) as directory:
            results = measure(host, Path(directory), options.rounds, options.seconds)
        idle_ms = statistics.median(results["idle"].latencies_ms)
        for activity, result in results.items():
            ordered = sorted(result.latencies_ms)
            p50 = statistics.median(ordered)
            p99 = ordered[len(ordered) * 99 // 100]
            latencies = f"{p50:.1f} ms | {p99:.1f} ms | {ordered[-1]:.0f} ms | {p50 / idle_ms:.2f}"
            print(f"| {host} | {activity} | {len(ordered)} | {latencies} | {result.elections} |", flush=True)


if __name__ == "__main__":
    main()
