"""Sets of ``python -m bench``: other requests than a put and a get of a small file, and reads spread over the nodes."""

from __future__ import annotations

import argparse
import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from bench import large_file, load, peers
from bench.figures import Figure
from bench.machine import MIB
from bench.small_files import store
from bench.turns import SMALL_BYTES, Turns, fill, folder
from raftfs.testing import LocalCluster

_FILES: Final = 10_000
_APPENDED: Final = 64  # files that grow
_PAGE_ENTRIES: Final = 1000
_RANGED_MIB: Final = 64
_RANGES: Final = _RANGED_MIB * MIB // 10_000 - 1  # a part begins at each 10,000th byte, so that names can be digits
_PUT: Final = "put of 4 KiB"
_GET: Final = "get of 4 KiB"

_A_FILE: Final = f"/many/{load.NAME}"
_THERE_AND_BACK: Final = [
    {"op": "rename", "from": _A_FILE, "to": f"/many/moved-{load.NAME}"},
    {"op": "rename", "from": f"/many/moved-{load.NAME}", "to": _A_FILE},
]

_WRITES: Final = {
    "append of 4 KiB to one of 64 files": load.Request(
        "PATCH", f"/v1/files/log-{load.NAME}", "x" * SMALL_BYTES, "Raftfs-Append: true", among=_APPENDED
    ),
    "new directory": load.Request("PUT", f"/v1/dirs/new-{load.NAME}"),
    "rename of a file and back, in a transaction": load.Request(
        "POST", "/v1/transactions", json.dumps({"do": _THERE_AND_BACK}), among=_FILES
    ),
}
_READS: Final = {
    "size, time and metadata of a file": load.Request("HEAD", f"/v1/files{_A_FILE}", among=_FILES),
    "4 KiB out of a file of 64 MiB": load.Request(
        "GET", "/v1/files/large", header=f"Range: bytes={load.NAME}0000-{load.NAME}4095", among=_RANGES
    ),
    f"page of {_PAGE_ENTRIES} entries, of a directory of {_FILES:,} files": load.Request(
        "GET", f"/v1/dirs/many?limit={_PAGE_ENTRIES}"
    ),
}


def operations(options: argparse.Namespace, dir: Path) -> Iterator[Figure]:
    """Other requests.

    Appends, changes of the tree, parts of a file and lists, at the leader. Beside them stands a put or a get of a small
    file, in the same turns.
    """
    turns, how = Turns(), {"clients": options.clients, "seconds": options.seconds}
    with LocalCluster(nodes=3, dir=dir / "cluster") as cluster:
        store(cluster.url, "there", SMALL_BYTES)
        fill(cluster.url, "/many", _FILES, 100)
        large_file.make(dir / "source", _RANGED_MIB)
        large_file.put(cluster.url, dir / "source")
        works = {_PUT: load.put(SMALL_BYTES), **_WRITES, _GET: load.get("there"), **_READS}
        for _ in range(options.rounds):
            leader = cluster.url_of(cluster.leader())
            for name, request in works.items():
                turns.run(name, leader, request, **how)
    for beside, names in ((_PUT, _WRITES), (_GET, _READS)):
        for name in names:
            yield Figure(f"{name}, {options.clients} clients", "/s", turns[name], beside, turns[beside], wanted=None)


def mixed(options: argparse.Namespace, dir: Path) -> Iterator[Figure]:
    """Mixed reads and writes.

    Half of the clients write new files of 4 KiB, while the others read an existing one.
    """
    turns, clients = Turns(), max(1, options.clients // 2)

    def run(whose: str, url: str, put: load.Request, get: load.Request) -> None:
        both = load.together([(url, put), (url, get)], clients=clients, seconds=options.seconds)
        for kind, done in zip(("put", "get"), both, strict=True):
            turns.note(whose + kind, done)

    with ExitStack() as stack:
        etcd = None if peers.lacks("etcd") else stack.enter_context(peers.etcd(folder(dir, "etcd")))
        cluster = stack.enter_context(LocalCluster(nodes=3, dir=dir / "cluster"))
        store(cluster.url, "there", SMALL_BYTES)
        if etcd is not None:
            load.run(etcd, load.etcd_put(SMALL_BYTES, "there"), clients=1, seconds=0.2)
        for _ in range(options.rounds):
            if etcd is not None:
                run("etcd ", etcd, load.etcd_put(SMALL_BYTES), load.etcd_get("there"))
            run("", cluster.url_of(cluster.leader()), load.put(SMALL_BYTES), load.get("there"))
    for kind, other in (("put", "get"), ("get", "put")):
        yield Figure(f"{kind} of 4 KiB, {clients} clients, while {clients} others {other}", "/s", turns[kind],
                     "etcd, HTTP gateway", turns[f"etcd {kind}"])  # fmt: skip


def followers(options: argparse.Namespace, dir: Path) -> Iterator[Figure]:
    """Reads at all nodes.

    The same number of clients, all at the leader or a third at each of the three nodes. On one machine the nodes share
    its cores; on three machines each would have its own.
    """
    turns, each = Turns(), max(1, options.clients // 3)
    kinds = {"linearizable": load.get("there"), "stale": load.get("there?consistency=stale")}
    with LocalCluster(nodes=3, dir=dir / "cluster") as cluster:
        store(cluster.url, "there", SMALL_BYTES)
        for _ in range(options.rounds):
            leader = cluster.url_of(cluster.leader())
            for where, urls in (("leader", [leader] * 3), ("all", [cluster.url_of(node) for node in cluster.nodes])):
                for kind, request in kinds.items():
                    parts = load.together([(url, request) for url in urls], clients=each, seconds=options.seconds)
                    rates = [Turns().note(f"{kind}, {where}", part).rate for part in parts]
                    turns[f"{kind}, {where}"].append(sum(rates))
    for kind in kinds:
        yield Figure(f"get of 4 KiB, {kind}, {3 * each} clients, at all three nodes", "/s", turns[f"{kind}, all"],
                     "all at the leader", turns[f"{kind}, leader"], wanted=None)  # fmt: skip
