"""The command line of the nemesis, which runs the fault injection test and prints its report.

Exit codes: 0 clean; 1 a guarantee was violated, or too little happened for a verdict; 2 cannot run here; 3 undecided.
"""

import argparse
import json
import secrets
import signal
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, get_args

from raftfs.errors import RaftfsError
from tests.fault_injection.checkers import history
from tests.fault_injection.checkers.linearizability import check, find_revision_violations
from tests.fault_injection.nemesis.machine import check_prerequisites, clean_up
from tests.fault_injection.nemesis.run import Options, run
from tests.fault_injection.nemesis.schedule import DEFAULT_KINDS, FAULT_KINDS, FaultKind
from tests.fault_injection.nemesis.trial import Report

_EXIT_CODES: Final = {"clean": 0, "violated": 1, "undecided": 3}
_EXIT_CANNOT_RUN: Final = 2
_EXIT_INTERRUPTED: Final = 130
_COMPLAINTS_SHOWN_MAX: Final = 10


def main(arguments: Sequence[str] | None = None) -> int:
    args = _build_parser().parse_args(arguments)
    try:
        if args.judge is not None:
            return _check_saved_history(args.judge)
        if args.cleanup:
            check_prerequisites()
            print("cleaned up:", ", ".join(clean_up()) or "nothing was left over")
            return 0
        seed = secrets.randbelow(2**31) if args.seed is None else args.seed
        print(f"nemesis: seed {seed}, {args.nodes} nodes, {args.duration:g} s", file=sys.stderr, flush=True)
    except RaftfsError as error:
        return _print_cannot_run_error("nemesis", error)
    options = Options(
        seed=seed,
        duration_s=args.duration,
        nodes=args.nodes,
        clients=args.clients,
        kinds=tuple(args.faults.split(",")) if args.faults else DEFAULT_KINDS,
        folder=args.dir,
        keep=args.keep,
        node_script=args.node_script,
        gateway_script=args.gateway_script,
        is_secure=args.secure,
    )
    return run_and_report("nemesis", lambda: run(options), format_json_report if args.json else format_text_report)


def run_and_report(name: str, run_test: Callable[[], Report], render: Callable[[Report], str]) -> int:
    signal.signal(signal.SIGTERM, _on_sigterm)
    try:
        report = run_test()
    except RaftfsError as error:
        return _print_cannot_run_error(name, error)
    except KeyboardInterrupt:
        print(f"{name}: interrupted, and cleaned up; there is no verdict", file=sys.stderr)
        return _EXIT_INTERRUPTED
    print(render(report))
    return _EXIT_CODES[report.verdict]


def _print_cannot_run_error(name: str, error: RaftfsError) -> int:
    print(f"{name}: DID NOT RUN: {error}", file=sys.stderr)
    return _EXIT_CANNOT_RUN


def format_json_report(report: Report) -> str:
    return json.dumps(report.as_json(), indent=2)


def _on_sigterm(number: int, frame: object) -> None:
    """Treat SIGTERM like Ctrl-C, so that everything is cleaned up."""
    raise KeyboardInterrupt


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.fault_injection.nemesis",
        description="Jepsen-style fault injection: runs real nodes in network namespaces, injects faults, and checks "
        "the history of operations for linearizability. Requires root.",
    )
    parser.add_argument(
        "--duration", type=_parse_duration, default=180.0, help="how many seconds to inject faults for (default 180)"
    )
    parser.add_argument(
        "--seed", type=int, help="seed of the fault schedule, to repeat a run (default: random, printed at the start)"
    )
    parser.add_argument("--nodes", type=int, choices=(3, 5), default=3)
    parser.add_argument(
        "--clients",
        type=int,
        choices=range(1, 33),
        default=6,
        metavar="N",
        help="number of concurrent clients (default 6)",
    )
    parser.add_argument(
        "--faults",
        type=_validate_fault_kinds,
        help=f"inject only these faults (comma-separated; default: all but slow disks): {', '.join(FAULT_KINDS)}",
    )
    parser.add_argument("--secure", action="store_true", help="run the nodes and frontends with TLS and access control")
    parser.add_argument("--json", action="store_true", help="print the report as JSON")
    parser.add_argument(
        "--dir", type=Path, help="keep logs, history and journals in this directory, even after a clean run"
    )
    parser.add_argument("--keep", action="store_true", help="do not remove the temporary directory of a clean run")
    parser.add_argument(
        "--node-script", type=Path, help="Python file to run instead of each node, for testing the nemesis itself"
    )
    parser.add_argument("--gateway-script", type=Path, help="Python file to run instead of each S3 gateway, likewise")
    parser.add_argument("--cleanup", action="store_true", help="remove what crashed runs left behind, and exit")
    parser.add_argument("--judge", type=Path, metavar="FILE", help="check the history saved in this file, and exit")
    return parser


def _parse_duration(text: str) -> float:
    value = float(text)
    if not 5 <= value <= 86_400:
        raise argparse.ArgumentTypeError("must be from 5 to 86400 seconds")
    return value


def _validate_fault_kinds(text: str) -> str:
    if unknown := set(text.split(",")) - set(get_args(FaultKind)):
        raise argparse.ArgumentTypeError(f"unknown fault: {', '.join(sorted(unknown))}")
    return text


def _check_saved_history(path: Path) -> int:
    operations = history.load(path)
    verdict = check(operations)
    complaints = [*map(str, verdict.violations), *find_revision_violations(operations)]
    print(*complaints, sep="\n")
    print(f"{len(operations)} operations in {verdict.parts} parts, {verdict.undecided} of them undecided: ", end="")
    result = "violated" if complaints else "undecided" if verdict.undecided else "clean"
    print(result)
    return _EXIT_CODES[result]


def format_text_report(report: Report) -> str:
    lines = [f"seed {report.seed}, {report.nodes} nodes, {report.duration_s:g} s", "injected faults:"]
    lines += [f"  {line}" for line in report.schedule]
    counts = ", ".join(f"{report.outcomes.get(kind, 0)} {kind}" for kind in ("ok", "fail", "unknown"))
    lines.append(f"operations: {counts}; responses to individual attempts: {report.answers}")
    counts = ", ".join(f"{report.outcomes.get(f'S3 {kind}', 0)} {kind}" for kind in ("ok", "fail"))
    lines.append(f"S3 reads: {counts}; local reads, and reasons for the others: {report.local_reads}")
    lines.append(f"relayed chunks: {report.relayed_chunks}")
    lines.append(
        f"{report.terms} terms, {report.snapshots} state snapshots installed, {report.states_compared} state "
        f"comparisons, {report.parts} parts of the history checked"
    )
    lines += [f"COMPLAINT: {complaint}" for complaint in report.complaints[:_COMPLAINTS_SHOWN_MAX]]
    if (more := len(report.complaints) - _COMPLAINTS_SHOWN_MAX) > 0:
        lines.append(f"and {more} more complaints; --json shows all")
    if report.folder:
        lines.append(f"logs, history and journals: {report.folder}")
    lines.append(f"verdict: {report.verdict} (seed {report.seed})")
    return "\n".join(lines)
