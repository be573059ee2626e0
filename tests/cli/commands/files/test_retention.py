"""``raftfs retention``, and the locks that ``stat`` and ``history`` show."""

import json
import os
import pty
import subprocess
from collections.abc import Iterator

import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command
from raftfs_cli.terminal.exit_codes import DENIED, INTERRUPTED, USAGE
from tests.cli.conftest import Raftfs


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1) as cluster, cluster.client() as fs:
        while fs.admin.cluster.status().format != FORMAT_VERSION:
            pass
        yield cluster


@pytest.fixture
def worm(raftfs: Raftfs, request: pytest.FixtureRequest) -> str:
    """A directory with object lock and the unlocked files a and sub/b."""
    directory = f"/{request.node.originalname}"
    for name in ("a", "sub/b"):
        assert raftfs("put", __file__, f"{directory}/{name}").code == 0
    assert raftfs("retention", "enable", directory).code == 0
    return directory


def test_enabling_again_keeps_the_default_retention(raftfs: Raftfs, worm: str) -> None:
    assert "governance for 2 years" in raftfs("retention", "default", worm, "governance", "2y").out
    assert "governance for 2 years" in raftfs("retention", "enable", worm).out
    assert raftfs("retention", "show", f"{worm}/a").out.split()[-4:] == ["governance", "for", "2", "years"]
    assert raftfs("retention", "default", worm, "none").out.split()[-2:] == [worm, "none"]


def test_locks_are_shown_and_protect_versions(raftfs: Raftfs, worm: str) -> None:
    file = f"{worm}/a"
    assert "LOCK" not in raftfs("history", "list", file).out
    assert raftfs("retention", "set", file, "governance", "2200-01-31").code == 0
    assert raftfs("retention", "hold", file).code == 0
    for words in (("stat", file), ("history", "list", file), ("retention", "list", worm)):
        assert "legal hold, governance until 2200-01-31 00:00:00" in raftfs(*words).out
    revision = json.loads(raftfs("stat", file, "--json").out)["revision"]
    delete = ("history", "delete", file, "--revision", str(revision))
    assert raftfs(*delete, "--bypass-governance").code == DENIED
    assert raftfs("retention", "release", file).code == 0
    assert raftfs(*delete).code == DENIED
    assert raftfs(*delete, "--bypass-governance").code == 0


def test_revisions_that_history_and_list_print_select_their_version(raftfs: Raftfs, worm: str) -> None:
    file = f"{worm}/moved"
    raftfs("mv", f"{worm}/a", file)
    raftfs("mkdir", f"{worm}/later")
    raftfs("rm", file)
    revision = raftfs("history", "list", file).out.splitlines()[1].split()[0]
    assert raftfs("retention", "set", file, "governance", "1d", "--revision", revision).code == 0
    assert raftfs("retention", "hold", file, "--revision", revision).code == 0
    assert raftfs("retention", "list", file).out.splitlines()[1].split()[0] == revision


def test_recursive_set_skips_files_with_a_longer_retention(raftfs: Raftfs, worm: str) -> None:
    assert raftfs("retention", "set", f"{worm}/a", "governance", "9999-12-30").code == 0
    done = raftfs("retention", "set", "-r", worm, "governance", "30d")
    assert (done.code, done.out.partition(" until")[0]) == (DENIED, "1 file: governance")
    assert f"{worm}/a" in done.err
    assert "governance" in raftfs("stat", f"{worm}/sub/b").out


def test_mistakes_lock_nothing(raftfs: Raftfs, worm: str) -> None:
    for words, message in {
        f"set {worm}/a compliance 100y": "pass --yes",
        f"default {worm} compliance 100y": "for 100 years",
        f"set {worm}/a compliance 30 --yes": "is not a duration",
        f"set {worm}/a compliance 2001-01-01 --yes": "must end in the future",
        f"set {worm}/a compliance 99999y --yes": "before the year 10000",
        f"set {worm}/a compliance": "requires UNTIL",
        f"set {worm}/a none 1d": "takes no UNTIL",
        f"default {worm} governance 6m": "6mo for months",
        f"default {worm} governance 36h": "days or years",
        f"default {worm}/sub governance 1d": f"enabled for {worm}",
        "default /elsewhere governance 1d": "raftfs retention enable",
    }.items():
        done = raftfs("retention", *words.split())
        assert (done.code, message in done.err) == (USAGE, True), (words, done.err)
    assert raftfs("retention", "list", worm).out == ""
    assert raftfs("retention", "show", worm).out.split()[-1] == "none"


def test_compliance_mode_asks_for_confirmation_on_a_terminal(raftfs: Raftfs, worm: str) -> None:
    keyboard, terminal = pty.openpty()
    try:
        for answer, code in ((b"\n", INTERRUPTED), (b"y\n", 0)):
            os.write(keyboard, answer)
            command = [*raftfs_command(), "retention", "set", f"{worm}/a", "compliance", "2200-01-31"]
            done = subprocess.run(command, stdin=terminal, capture_output=True, text=True, timeout=120, check=False)
            assert (done.returncode, "before 2200-01-31" in done.stderr) == (code, True)
            assert ("compliance" in raftfs("stat", f"{worm}/a").out.partition("object lock")[2]) == (code == 0)
    finally:
        os.close(keyboard)
        os.close(terminal)
