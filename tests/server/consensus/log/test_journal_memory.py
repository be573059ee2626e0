"""A log of a million small entries stays within the tail cache's memory limit, both when written and when loaded. Each
case runs in a separate process, so that its peak memory can be measured."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from raftfs.server.consensus.log.journal import JOURNAL_TAIL_BYTES_MAX

MIB = 1024 * 1024
ENTRIES = 1_000_000
SEGMENT_BYTES = 2 * MIB
SLACK_BYTES = 8 * MIB  # for 2 MiB huge pages and memory that the allocator retains

SCRIPT_PRELUDE = f"""
import json, re, sys
from pathlib import Path
from raftfs.server.consensus.log.journal import Journal

def memory(which):
    return 1024 * int(re.search(which + r":\\s*(\\d+)", Path("/proc/self/status").read_text()).group(1))

def journal():
    return Journal(Path(sys.argv[1]), segment_bytes={SEGMENT_BYTES})

def entry(index):
    return b"%040d" % index

journal().close()  # what is needed once is there
before = memory("VmRSS")
"""

WRITE_SCRIPT = f"""
log = journal()
for index in range(1, {ENTRIES} + 1):
    log.add(entry(index), index, 1)
    if index % 5000 == 0:
        log.flush()
print(json.dumps({{"held": memory("VmRSS") - before, "peak": memory("VmHWM") - before}}))
log.close()
"""

LOAD_SCRIPT = f"""
log = journal()
found = {{"held": memory("VmRSS") - before, "peak": memory("VmHWM") - before}}
assert log.last_index == {ENTRIES}
assert all(log.data(index) == entry(index) for index in (1, 2, 500_000, {ENTRIES}))
print(json.dumps(found))
log.close()
"""


def measure_memory(code: str, directory: Path) -> dict[str, int]:
    done = subprocess.run(
        [sys.executable, "-c", SCRIPT_PRELUDE + code, str(directory)],
        env={"PYTHONPATH": ":".join(sys.path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    found: dict[str, int] = json.loads(done.stdout)
    print(found)
    return found


@pytest.mark.deep
def test_million_entries_use_no_more_memory_than_the_tail_cache_limit(tmp_path: Path) -> None:
    for code in (WRITE_SCRIPT, LOAD_SCRIPT):
        assert measure_memory(code, tmp_path)["peak"] < JOURNAL_TAIL_BYTES_MAX + SLACK_BYTES
