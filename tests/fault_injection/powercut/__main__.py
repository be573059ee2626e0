"""``python -m tests.fault_injection.powercut`` runs the power cut test and prints its report.

Exit codes: 0 clean; 1 a guarantee was violated, or too little happened for a verdict; 2 cannot run here; 3 undecided.
"""

import argparse
import secrets
import sys
from pathlib import Path

from tests.fault_injection.nemesis.command import format_json_report, format_text_report, run_and_report
from tests.fault_injection.powercut.run import PowerCutOptions, run


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.fault_injection.powercut",
        description="Three real nodes on disks that lose what was not synced when the power goes. Needs root and FUSE.",
    )
    parser.add_argument("--rounds", type=_parse_round_count, default=20, help="how often the power goes (default 20)")
    parser.add_argument("--seed", type=int, help="repeats a schedule of cuts; default: a new one, printed first")
    parser.add_argument("--clients", type=int, choices=range(1, 33), default=6, metavar="N", help="default 6")
    parser.add_argument("--json", action="store_true", help="print the report as JSON")
    parser.add_argument("--dir", type=Path, help="keep logs, history and disks here, also of a clean run")
    parser.add_argument("--keep", action="store_true", help="do not remove the temporary directory of a clean run")
    parser.add_argument("--node-script", type=Path, help="Python file to run in place of nodes, to test the test")
    args = parser.parse_args()
    seed = secrets.randbelow(2**31) if args.seed is None else args.seed
    print(f"powercut: seed {seed}, {args.rounds} rounds", file=sys.stderr, flush=True)
    options = PowerCutOptions(seed, args.rounds, args.clients, args.dir, args.keep, args.node_script)
    return run_and_report("powercut", lambda: run(options), format_json_report if args.json else format_text_report)


def _parse_round_count(text: str) -> int:
    value = int(text)
    if not 1 <= value <= 100_000:
        raise argparse.ArgumentTypeError("from 1 to 100000 rounds")
    return value


if __name__ == "__main__":
    sys.exit(main())
