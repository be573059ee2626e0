"""Compares raftfs with etcd, nginx, GlusterFS, dd, plain PySyncObj and aiohttp in one run.

The programs of a set run on this machine at the same time and are measured in turns, so that each sees the same good
and bad moments. Compare the ratios. If a program is not installed, the figures of raftfs stand alone.
"""

from __future__ import annotations

import argparse
import inspect
import shlex
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from datetime import date
from pathlib import Path
from typing import Final

from bench import (
    bounds,
    elsewhere,
    engine,
    gluster,
    growth,
    library,
    members,
    mount,
    operations,
    peers,
    recovery,
    report,
    s3,
    sites,
    sizes,
    starts,
    targets,
)
from bench.figures import Figure
from bench.machine import describe, print_header, scratch
from bench.plots import Plot

_DEFAULT: Final = ("small", "alone", "large", "failover")
_SETS: Final[dict[str, Callable[[argparse.Namespace, Path], Iterator[Figure | Plot]]]] = {
    "small": targets.small, "alone": targets.alone, "large": targets.large, "failover": targets.failover,
    "mixed": operations.mixed, "operations": operations.operations, "followers": operations.followers,
    "sizes": sizes.sizes, "members": members.members, "engine": engine.engine, "gluster": gluster.gluster,
    "library": library.library, "recovery": recovery.recovery, "growth": growth.growth,
    "starts": starts.starts, "s3": s3.s3, "mount": mount.mount, "elsewhere": elsewhere.elsewhere,
    "sites": sites.sites, "large-site": sites.large_site,
}  # fmt: skip
_OWN: Final = {"kills": ["failover"], "missed": ["recovery"], "files": ["growth", "large-site"], "gb": ["large-site"]}
"""Options that mean something only to some sets."""


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped before the end"))  # so that no server is left running
    parser = _parser()
    options = parser.parse_args()
    if options.check:
        if options != parser.parse_args(["--check"], argparse.Namespace(dir=options.dir)):
            parser.error("--check has sets and options of its own, in bench/bounds.toml; only --dir goes with it")
        options = parser.parse_args([*bounds.arguments(), "--check"], argparse.Namespace(dir=options.dir))
    if unknown := set(options.sets) - {*_SETS, "all"}:
        parser.error(f"there is no set {', '.join(sorted(unknown))}; there are {', '.join(_SETS)}, and all")
    print_header()
    for program, package in (("etcd", "etcd-server"), ("nginx", "nginx-light"), ("glusterd", "glusterfs-server")):
        if peers.lacks(program):
            print(f"{program} is not installed, so nothing is compared with it (Debian: apt install {package})")
    machine = {"date": date.today().isoformat()} | describe()
    results, failed = [], []
    for name in _SETS if "all" in options.sets else options.sets or _DEFAULT:
        try:
            results.append(_run(name, options, machine, _command(parser, options, name)))
        except Exception:  # the others are worth having, and this one is told at the end, too
            traceback.print_exc()
            failed.append(name)
            continue
        if options.save is not None:
            report.save(results[-1], options.save, list(_SETS))
            print(f"written to {options.save}", flush=True)
    if options.check:
        print(bounds.compare([figure for result in results for figure in result.figures]))
    if failed:
        sys.exit(f"NOT MEASURED, for the reasons above: {', '.join(failed)}")


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m bench", description=__doc__)
    parser.add_argument(
        "sets",
        nargs="*",
        metavar="SET",
        help=f"workloads to measure: {', '.join(_SETS)}, or all (default: {' '.join(_DEFAULT)})",
    )
    parser.add_argument("--rounds", type=int, default=3, help="how often each set is measured (default 3)")
    parser.add_argument("--seconds", type=float, default=5, help="length of each load of small requests (default 5)")
    parser.add_argument(
        "--clients", type=int, default=64, help="number of clients that send small requests (default 64)"
    )
    parser.add_argument("--mib", type=int, default=1024, help="size of the large file in MiB (default 1024)")
    parser.add_argument(
        "--kills", type=int, default=10, help="how often the leader is killed; it is frozen half as often (default 10)"
    )
    parser.add_argument(
        "--files", type=int, default=100_000, help="number of files to which the store grows (default 100000)"
    )
    parser.add_argument(
        "--missed", type=int, default=20_000, help="number of files put while a node was away (default 20000)"
    )
    parser.add_argument("--gb", type=int, default=4, help="size of the file that a large site has, in GB (default 4)")
    parser.add_argument("--dir", type=Path, help="a directory on the disk to use")
    parser.add_argument("--save", type=Path, help="directory for the figures, such as docs/performance")
    parser.add_argument(
        "--check", action="store_true", help="a short run, compared with the ratios in bench/bounds.toml; only a report"
    )
    return parser


def _run(name: str, options: argparse.Namespace, machine: dict[str, str], command: str) -> report.Result:
    with scratch(options.dir) as dir:
        begun = time.monotonic()
        found = list(_SETS[name](options, dir))
        seconds = time.monotonic() - begun
    about = inspect.getdoc(_SETS[name]) or name
    result = report.Result(name, about, command, machine, seconds, found)
    print(f"\n{name}, {seconds:.0f} s:\n\n{result.markdown(with_targets=True)}", flush=True)
    return result


def _command(parser: argparse.ArgumentParser, options: argparse.Namespace, name: str) -> str:
    """Return the command that measures this set in the same way."""
    words = ["python", "-m", "bench", name]
    for option in ("rounds", "seconds", "clients", "mib", *_OWN):
        value = getattr(options, option)
        if name in _OWN.get(option, [name]) and value != parser.get_default(option):
            words += [f"--{option}", str(value)]
    return shlex.join(words)


if __name__ == "__main__":
    main()
