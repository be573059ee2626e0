"""Sets of ``python -m bench``: the workloads for which raftfs has targets, beside the programs and disks from which
these are derived."""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import statistics
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path
from typing import Final

from bench import large_file, load, peers
from bench.failover import fail_once
from bench.figures import Figure
from bench.machine import MB, MIB, dd_seconds, echo_server, syncs_per_second
from bench.relay import relay
from bench.small_files import measure, store
from bench.turns import SMALL_BYTES, Turns, connect, folder
from raftfs.testing import LocalCluster

_ALONE: Final = 300  # puts one after the other, for their latency
_FILE: Final = "there"
_BULK_FILES, _BULK_CLIENTS = 100, 8


def small(options: argparse.Namespace, dir: Path) -> Iterator[Figure]:
    """Small-file throughput."""
    rates, costs, how = Turns(), Turns(), {"clients": options.clients, "seconds": options.seconds}

    def run_ours(name: str, url: str, request: load.Request, clients: int = options.clients) -> None:
        done, each = measure(cluster, url, request, clients=clients, seconds=options.seconds)
        rates.note(name, done)
        costs[name].append(sum(each.values()))

    with ExitStack() as stack:
        echo = stack.enter_context(echo_server())
        etcd = None if peers.lacks("etcd") else stack.enter_context(peers.etcd(folder(dir, "etcd")))
        cluster = stack.enter_context(LocalCluster(nodes=3, dir=dir / "cluster"))
        store(cluster.url, _FILE, SMALL_BYTES)
        guarded = stack.enter_context(LocalCluster(nodes=3, dir=dir / "guarded", tls=True, auth=True))
        with guarded.client() as fs:
            fs.write(f"/{_FILE}", os.urandom(SMALL_BYTES))
        if etcd is not None:
            load.run(etcd, load.etcd_put(SMALL_BYTES, _FILE), clients=1, seconds=0.2)
        for _ in range(options.rounds):
            leader = cluster.url_of(cluster.leader())
            rates.run("echo", echo, load.put(SMALL_BYTES), **how)
            if etcd is not None:
                rates.run("etcd put", etcd, load.etcd_put(SMALL_BYTES), **how)
                rates.run("etcd get", etcd, load.etcd_get(_FILE), **how)
            run_ours("put", leader, load.put(SMALL_BYTES))
            run_ours("put, frontend", cluster.url, load.put(SMALL_BYTES))
            run_ours("bulk", leader, load.transaction(_BULK_FILES, SMALL_BYTES), clients=_BULK_CLIENTS)
            run_ours("get", leader, load.get(_FILE))
            run_ours("get, frontend", cluster.url, load.get(_FILE))
            for kind, request in (("put", load.put(SMALL_BYTES)), ("get", load.get(_FILE))):
                url = guarded.url_of(guarded.leader())
                rates.run(f"{kind}, guarded", url, _with_token(request, guarded), ca=guarded.ca, **how)
    clients = f"{options.clients} clients"
    for work, through, wanted in (
        ("put", "to the leader", 1.6), ("put, frontend", "through the frontend", 1.3),
        ("get", "from the leader", 3.5), ("get, frontend", "through the frontend", 3.0),
    ):  # fmt: skip
        kind = work[:3]
        yield Figure(
            f"{kind} of 4 KiB, {clients}, {through}", "/s", rates[work], "etcd, HTTP gateway",
            rates[f"etcd {kind}"], wanted=wanted,
            note=f"{statistics.median(costs[work]):.2f} ms of CPU time per request",
        )  # fmt: skip
    for kind in ("put", "get"):
        yield Figure(f"{kind} of 4 KiB, {clients}, at the leader, with tokens and TLS", "/s", rates[f"{kind}, guarded"],
                     "without tokens and TLS", rates[kind], wanted=0.8)  # fmt: skip
    yield Figure(f"files of 4 KiB, {_BULK_FILES} in a transaction, {_BULK_CLIENTS} clients", "/s",
                 [rate * _BULK_FILES for rate in rates["bulk"]], "etcd, single puts", rates["etcd put"],
                 wanted=5.0)  # fmt: skip
    yield Figure(f"put of 4 KiB, {clients}, to the leader, compared with HTTP alone", "/s", rates["put"],
                 "aiohttp server that stores nothing", rates["echo"], wanted=0.1)  # fmt: skip


def _with_token(request: load.Request, cluster: LocalCluster) -> load.Request:
    """Return the request with the token that may do everything in this cluster."""
    assert cluster.token is not None
    return replace(request, header=f"Authorization: Bearer {cluster.token.read_text().strip()}")


def alone(options: argparse.Namespace, dir: Path) -> Iterator[Figure]:
    """Write latency."""
    ours, bounds = [], []
    with echo_server() as echo, LocalCluster(nodes=3, dir=dir / "cluster") as cluster:
        for number in range(options.rounds):
            sync_ms = 1000 / syncs_per_second(dir, SMALL_BYTES)
            # An echo holds the round trip over loopback, too.
            bounds.append(sync_ms + _latency_ms(echo, f"echo-{number}"))
            ours.append(_latency_ms(cluster.url_of(cluster.leader()), f"alone-{number}"))
    yield Figure("put of 4 KiB on an idle cluster, median", "ms", ours, "one fdatasync plus one HTTP round trip",
                 bounds, wanted=3.0, least=True)  # fmt: skip


def _latency_ms(url: str, name: str) -> float:
    seconds = []
    with closing(connect(url)) as connection:
        for number in range(_ALONE):
            begun = time.perf_counter()
            connection.request("PUT", f"/v1/files/{name}-{number}", body=os.urandom(SMALL_BYTES))
            answer = connection.getresponse()
            answer.read()
            seconds.append(time.perf_counter() - begun)
            if answer.status != 201:
                raise RuntimeError(f"a put was answered {answer.status}")
    return statistics.median(seconds) * 1000


def large(options: argparse.Namespace, dir: Path) -> Iterator[Figure]:
    """Large-file throughput."""
    seconds: dict[str, list[float]] = {"put": [], "get": [], "dd": [], "nginx": [], "once": [], "relay": []}
    again, read = list[float](), list[float]()
    with ExitStack() as stack:
        files = folder(dir, "files")
        nginx = None if peers.lacks("nginx") else stack.enter_context(peers.nginx(files, folder(dir, "nginx")))
        for _ in range(options.rounds):
            source = files / "large"
            digest = large_file.make(source, options.mib)
            seconds["dd"].append(dd_seconds(source, dir, copies=3))
            with LocalCluster(nodes=3, dir=dir / "cluster") as cluster:
                seconds["put"].append(large_file.put(cluster.url, source))
                seconds["get"].append(large_file.get(cluster.url, digest))
                if nginx is not None:
                    seconds["nginx"].append(large_file.get(nginx, digest, "/large"))
            with LocalCluster(dir=dir / "cluster", verify="once") as cluster, relay(source) as plain:
                large_file.get(cluster.url, digest)  # verifies all chunks
                seconds["once"].append(large_file.get(cluster.url, digest))
                seconds["relay"].append(large_file.get(plain, digest))
                again.append(large_file.put_changed(cluster, source))
                read.append(large_file.read(source))
            shutil.rmtree(dir / "cluster")
    rates = {name: [options.mib * MIB / MB / one for one in values] for name, values in seconds.items()}
    size = f"{options.mib} MiB, through the frontend"
    yield Figure(f"put of {size}", "MB/s", rates["put"], "three parallel dd with fdatasync", rates["dd"], wanted=0.8)
    yield Figure(f"get of {size}", "MB/s", rates["get"], "nginx", rates["nginx"], wanted=0.5)
    for peer, name, wanted in (("nginx", "nginx", 0.5), ("a bare relay with sendfile and splice", "relay", None)):
        yield Figure('large get with verify = "once"', "MB/s", rates["once"], peer, rates[name], wanted=wanted)
    yield Figure(f"put of {options.mib} MiB of which 1 MiB has changed, by the library", "s", again,
                 "reading and hashing the local file", read, wanted=2.0, least=True)  # fmt: skip


def failover(options: argparse.Namespace, dir: Path) -> Iterator[Figure]:
    """Failover time."""
    with LocalCluster(nodes=3, dir=dir / "cluster") as cluster:
        killed = [fail_once(cluster, signal.SIGKILL, f"killed-{number}") for number in range(options.kills)]
        frozen = [fail_once(cluster, signal.SIGSTOP, f"frozen-{number}") for number in range(options.kills // 2)]
    yield Figure("write latency after the leader is killed, median", "s", killed, target=0.15, least=True)
    yield Figure("write latency after the leader is killed, worst", "s", [max(killed)], target=0.5, least=True)
    if frozen:
        yield Figure("write latency after the leader freezes, worst", "s", [max(frozen)], target=1.0, least=True)
