"""Compare raftfs with MinIO, SeaweedFS, Garage, etcd and GlusterFS on this machine, or with an earlier release."""

import argparse
import importlib
import math
import re
import shlex
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path

from bench import machine, namespace, results, sets, tables
from bench.run import Run

_REQUEST_SETS = ("s3", "library", "etcd", "disks")
_CLIENT_SETS = ("s3_clients", "s3_clients_tls")
_OTHER_SETS_WITH_ROUNDS = (
    "programs",
    "mount",
    "network",
    "growth",
    "recovery",
    "scale",
    "keys",
    "data_sets",
    "survey",
    "release",
)
_OPTIONS = (  # flag, type, default, description, and the sets whose results depend on it
    (
        "--rounds",
        int,
        3,
        "measurements of each workload",
        (*_REQUEST_SETS, *_CLIENT_SETS, *_OTHER_SETS_WITH_ROUNDS),
    ),
    (
        "--seconds",
        float,
        3.0,
        "duration of one measurement",
        (*_REQUEST_SETS, "mount", "growth", "memory", "lifecycle", "scale", "slow_clients", "keys"),
    ),
    (
        "--clients",
        int,
        32,
        "concurrent requests",
        (*_REQUEST_SETS, "growth", "memory", "recovery", "scale", "slow_clients", "overload", "keys"),
    ),
    ("--objects", int, 2000, "distinct small objects that are read", (*_REQUEST_SETS, "slow_clients")),
    (
        "--large-mib",
        int,
        64,
        "size of a large object in MiB",
        (*_CLIENT_SETS, "s3", "library", "programs", "mount", "network", "slow_clients", "disks"),
    ),
    ("--tree-files", int, 500, "files in the tree that programs copy", (*_CLIENT_SETS, "programs", "mount")),
    ("--requests", int, 100, "requests that boto3 sends in one measurement", _CLIENT_SETS),
    ("--failovers", int, 10, "how often the leader is killed, and how often it is frozen", ("failover",)),
    (
        "--files",
        int,
        100_000,
        "number of files in the store; for scale, in the smaller one",
        ("growth", "lifecycle", "scale"),
    ),
    ("--copied", int, 2000, "objects in the smaller of the two stores that are copied", ("recovery",)),
    ("--slow-clients", int, 1000, "uploads and downloads of 10 KB/s each", ("slow_clients",)),
    ("--slow-seconds", float, 30.0, "time until the slow transfers complete at full speed", ("slow_clients",)),
    ("--overload-seconds", float, 25.0, "duration of each overload", ("overload",)),
    ("--time-limit", float, math.inf, "seconds for the whole run; rounds after the first are skipped to meet it", ()),
)


def main() -> None:
    options = _parse_arguments()
    namespace.enter()
    if "network" in options.sets and not namespace.started_by_root():
        print("Skipping the set network, which needs root.", flush=True)
        options.sets.remove("network")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))  # unwinds the stack, which stops the servers
    deadline = time.monotonic() + options.time_limit
    failed = []
    # Data is deleted only at the end: on a disk with online discard, deletions slow down the fsyncs that follow.
    with tempfile.TemporaryDirectory(prefix="raftfs-bench-", dir=options.dir) as scratch:
        for position, name in enumerate(options.sets):
            share = sets.TIME_SHARES[name] / sum(sets.TIME_SHARES[later] for later in options.sets[position:])
            try:
                result = _run_set(name, options, Path(scratch).resolve() / name, (deadline - time.monotonic()) * share)
            except Exception:
                traceback.print_exc()
                failed.append(name)
                continue
            if result.failures:
                print("\n".join(result.failures), flush=True)
                failed.append(name)
        print("Finished measuring; deleting the data.", flush=True)
    if failed:
        sys.exit(f"These sets failed: {', '.join(failed)}")


def _run_set(name: str, options: argparse.Namespace, directory: Path, time_limit_s: float) -> results.Result:
    started = time.monotonic()
    directory.mkdir()
    result = results.Result(name, _command(name, options), machine.describe(directory))
    print(f"Measuring {name} (load average {result.machine.load_average:.1f})", flush=True)
    importlib.import_module(f"bench.sets.{name}").measure(Run(options, directory, result, started + time_limit_s))
    if options.save:
        results.save(result, options.save)
    print(f"\n{tables.render(result)}\n\n{name} took {time.monotonic() - started:.0f} s.\n", flush=True)
    return result


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench", description=__doc__)
    known = ", ".join(sets.TIME_SHARES)
    parser.add_argument("sets", nargs="*", metavar="SET", help=f"{known} (default: {' '.join(sets.DEFAULT)})")
    for flag, kind, default, description, _ in _OPTIONS:
        parser.add_argument(flag, type=kind, default=default, metavar="N", help=f"{description} (default: {default})")
    parser.add_argument(
        "--only",
        default="",
        metavar="REGEX",
        help="the rows of the sets data_sets, survey, overload and release to measure",
    )
    revision = "a release such as 0.6.0, or a commit"
    parser.add_argument(
        "--baseline", metavar="REV", help=f"for the set release: {revision} (default: the last release)"
    )
    parser.add_argument("--candidate", metavar="REV", help=f"for the set release: {revision} (default: this tree)")
    parser.add_argument("--dir", type=Path, help="a directory on the disk to measure (default: the temporary one)")
    parser.add_argument("--save", type=Path, metavar="DIR", help="save each set's results as DIR/SET.json")
    options = parser.parse_args()
    for name in ("network", "disks", "release"):
        if name in options.sets and not namespace.started_by_root():
            parser.error(f"the set {name} needs root")
    options.sets = list(dict.fromkeys(options.sets or sets.DEFAULT))
    if unknown := [name for name in options.sets if name not in sets.TIME_SHARES]:
        parser.error(f"unknown set {unknown[0]}; choose from {known}")
    for flag, *_ in _OPTIONS:
        if not _value(options, flag) > 0:
            parser.error(f"{flag} must be positive")
    return options


def _value(options: argparse.Namespace, flag: str) -> float:
    return getattr(options, flag.removeprefix("--").replace("-", "_"))


def _command(name: str, options: argparse.Namespace) -> str:
    """Return the command that repeats this set."""
    words = [name]
    for flag, _, default, _, affected_sets in _OPTIONS:
        if name in affected_sets and _value(options, flag) != default:
            words += [flag, str(_value(options, flag)).removesuffix(".0")]
    if name == "release":
        for flag in ("baseline", "candidate"):
            if value := getattr(options, flag):
                words += [f"--{flag}", value]
    if name in ("data_sets", "survey", "release") and options.only:
        words += ["--only", options.only]
    arguments = " ".join(word if re.fullmatch(r"[\w.-]+", word) else f'"{word}"' for word in words)
    return f"make bench BENCH={shlex.quote(arguments)}"


if __name__ == "__main__":
    main()
