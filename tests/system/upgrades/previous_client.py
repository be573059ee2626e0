"""An application that runs with the previous release's library, and writes until its standard input ends.

usage: python previous_client.py URL
Prints the path of each acknowledged file, which has its own path as content.
"""

import itertools
import select
import sys

import raftfs

PAUSE_S = 0.2
TIMEOUT_S = 120


def main() -> None:
    with raftfs.connect(sys.argv[1], deadline_s=TIMEOUT_S) as fs:
        for number in itertools.count():
            if select.select([sys.stdin], [], [], PAUSE_S)[0]:
                return
            path = f"/library/{number}"
            # A retry that the cluster mistook for a new request would fail.
            fs.write(f"{path}.draft", path.encode(), parents=True, if_absent=True)
            fs.rename(f"{path}.draft", path)
            assert fs.read(path) == path.encode()
            print(path, flush=True)


if __name__ == "__main__":
    main()
