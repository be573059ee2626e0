"""Run the parts of the deep tests that have not passed for the present source. Named parts run in any case.

Exit codes: 0 all of them have passed; 1 one has failed, or remains; 2 cannot run on this machine.
"""

import argparse
import os
import subprocess
import sys

from tests.deep.parts import PARTS, Part, select
from tests.deep.runner import Runner
from tests.support.repository import ROOT

_INSTALL = "scripts/packages.sh && scripts/clients.sh && scripts/clients.sh --sign-in && scripts/clients.sh --helm"
_LOAD_FUSE = "[ -c /dev/fuse ] || modprobe fuse"
_CANNOT_RUN = 2
_INTERRUPTED = 130


def _parts_named(name: str) -> list[Part]:
    if parts := select(name):
        return parts
    raise argparse.ArgumentTypeError(f"there is no part {name}; --list names them")


def _prepare_machine() -> bool:
    if os.geteuid() != 0:
        print("network namespaces, machines that boot and power cuts need root", file=sys.stderr)
        return False
    return all(subprocess.call(["bash", "-c", command], cwd=ROOT) == 0 for command in (_INSTALL, _LOAD_FUSE))


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/deep.sh", description=__doc__)
    text = "a part, the first word of several parts, or a directory of tests/ for its searches"
    parser.add_argument("parts", nargs="*", type=_parts_named, metavar="PART", help=text)
    parser.add_argument("--list", action="store_true", help="print what has passed and what remains, and run nothing")
    arguments = parser.parse_args()
    named = list(dict.fromkeys(part for parts in arguments.parts for part in parts))
    runner = Runner(ROOT)
    if arguments.list:
        runner.report(named or PARTS)
        return 0
    if not _prepare_machine():
        return _CANNOT_RUN
    try:
        runner.run(named or runner.remaining(PARTS))
    except KeyboardInterrupt:
        return _INTERRUPTED
    finally:
        runner.report(named or PARTS)
    return 1 if runner.remaining(named or PARTS) else 0


if __name__ == "__main__":
    sys.exit(main())
