"""A helper process for tests: applies entries from a file to a state database.

usage: replay.py STATE ENTRIES [FORMAT]. ENTRIES is a MessagePack list of lists of envelopes; FORMAT is the data format
of a new database. Prints each index once its entry is applied, and finally the state hash.
"""

import sys
from contextlib import closing
from pathlib import Path

import msgspec

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.state import StateMachine


def main() -> None:
    entries = msgspec.msgpack.decode(Path(sys.argv[2]).read_bytes(), type=list[list[bytes]])
    version = int(sys.argv[3]) if len(sys.argv) > 3 else FORMAT_VERSION
    # Close explicitly: at interpreter exit, SQLite would checkpoint without updating the page checksums.
    with closing(StateMachine(Path(sys.argv[1]), version=version)) as machine:
        for index, commands in enumerate(entries, 1):
            if index > machine.applied_index:
                machine.apply(index, 1, commands)
                print(index, flush=True)
        print(machine.state_hash.hex(), flush=True)


if __name__ == "__main__":
    main()
