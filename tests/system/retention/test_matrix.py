"""Every way of deleting against every kind of reader, on real processes.

The readers start one after another, and each one's files are replaced or deleted before the next one's are written. So
no reader's revision contains another's data, and each depends on its own protection.
"""

import os
import time
import traceback
from contextlib import ExitStack, closing

import pytest

from raftfs.errors import Pruned
from raftfs.models import Entry
from raftfs.server.state.queries.protection import Deletion, Protection
from tests.support.byte_search import files_containing
from tests.support.clusters import wait_until
from tests.support.host_resources import MIB
from tests.system.retention.deletions import DELETERS, Deleter
from tests.system.retention.deployment import BUCKET, READ_WINDOW_S, Site, run_site
from tests.system.retention.readers import READERS

RELYING_READERS = {
    Protection.SNAPSHOT: {"backup", "standby"},
    Protection.READ_HOLD: {"zip", "listing", "get", "sync", "copy"},
    Protection.RETAINED_COPY: {"mount", "library", "s3", "webdav"},  # a download also pins its chunks
    Protection.READ_WINDOW: set(),  # any reader before its first hold; the control version stands for them
    Protection.KEEPING_JOB: set(),  # it serves a history policy
}
CONTROL_TEXT = b"the control version"
CONTROL_BYTES = 12 * MIB  # enough to relieve the shortage of space


def replace_or_delete(site: Site, files: list[Entry]) -> list[Entry]:
    """Return the versions that have ended, including some that only a standby would read."""
    ended = list(files)
    for file in files[0::2]:
        ended.append(site.fs.write(file.path, b"intermediate"))
        site.fs.write(file.path, b"current")
    for file in files[1::2]:
        site.fs.remove(file.path)
    return ended


def run_deletion(site: Site, deleter: Deleter, ended: list[Entry]) -> None:
    """Return when a control version without a reader is gone from the disk. It is the last by time and by path."""
    data = CONTROL_TEXT + os.urandom(CONTROL_BYTES)
    control = site.fs.write(f"/{BUCKET}/zz-control", data)
    chunks = site.cluster.data_dir("n1") / "chunks"
    (chunk,) = files_containing(CONTROL_TEXT, chunks)
    deleter.start()
    replaced_s = time.monotonic()
    site.fs.write(control.path, b"current")
    for version in [*ended, control]:
        deleter.delete(version)

    def is_deleted() -> bool:
        deleter.maintain()
        try:
            site.fs.stat(control.path, revision=control.revision)
        except Pruned:
            return True
        return False

    wait_until("the deletion of the control version", is_deleted)
    assert time.monotonic() - replaced_s > READ_WINDOW_S - 1, "a version was deleted within the read window"
    wait_until("the deletion of its data", lambda: not (chunks / chunk).exists())
    deleter.stop()


def find_failing_readers(site: Site, deleter: Deleter) -> dict[str, str]:
    with ExitStack() as stack:
        paused = []
        ended = []
        for name, reader in READERS.items():
            directory = f"/{BUCKET}/{name}"
            contents = [os.urandom(size) for size in reader.file_sizes]
            files = [site.fs.write(f"{directory}/{number}", data, parents=True) for number, data in enumerate(contents)]
            reading = stack.enter_context(closing(reader.read(site, directory)))
            next(reading)
            paused.append((name, reading, list(map(hash, contents))))
            ended += replace_or_delete(site, files)

        run_deletion(site, deleter, ended)

        failures = {}
        for name, reading, expected in paused:
            try:
                assert list(map(hash, next(reading))) == expected, "wrong data"
            except Exception:
                failures[name] = traceback.format_exc(limit=-2)
        return failures


def test_every_deletion_and_protection_is_in_the_matrix():
    assert set(DELETERS) == set(Deletion)
    assert set(RELYING_READERS) == set(Protection)
    assert set().union(*RELYING_READERS.values()) == set(READERS)


@pytest.mark.sample(1)
@pytest.mark.parametrize("deletion", Deletion, ids=lambda deletion: deletion.name.lower())
def test_paused_readers_finish_with_the_right_data(tmp_path, deletion):
    deleter = DELETERS[deletion]
    with run_site(tmp_path, has_small_disk=deleter.needs_small_disk) as site:
        failures = find_failing_readers(site, deleter(site))
        assert not failures, "\n".join(f"--- {name}\n{error}" for name, error in failures.items())


@pytest.mark.deep
def test_every_reader_fails_without_protection(tmp_path):
    """Otherwise it would have finished from a buffer, and its cells would prove nothing."""
    with run_site(tmp_path, is_broken=True) as site:
        failures = find_failing_readers(site, DELETERS[Deletion.COUNT](site))
        assert set(failures) == set(READERS)
