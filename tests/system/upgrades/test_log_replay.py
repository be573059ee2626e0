"""The current release and a simulated next release apply the same log in separate processes."""

import random
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from raftfs.compatibility.version_numbers import FORMAT_VERSION, UNDECIDED
from raftfs.server.state.commands import (
    Command,
    CommitFile,
    Copy,
    Envelope,
    MakeDirectory,
    Remove,
    Rename,
    SwitchFormat,
    encode,
)
from raftfs.testing.processes import raftfs_environment
from tests.support.next_release import NEXT_COPY_ENTRIES_MAX, NEXT_EDITS, NEXT_FORMAT, Release, build_release
from tests.support.repository import ROOT
from tests.support.seeds import choose_seed

REPLAY = ROOT / "tests/server/state/replay.py"
Entries = list[list[bytes]]


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Release:
    return build_release(tmp_path_factory.mktemp("release"), *NEXT_EDITS)


def apply(state: Path, entries: Entries, release: Release | None = None) -> subprocess.CompletedProcess[str]:
    """Apply the entries that the state lacks, with this code or ``release``. A new state's format is undecided."""
    file = state.with_suffix(".entries")
    file.write_bytes(msgspec.msgpack.encode(entries))
    return subprocess.run(
        [sys.executable, "-P", str(REPLAY), str(state), str(file), str(UNDECIDED)],
        env=raftfs_environment() if release is None else release.environment,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


def state_hash(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 0, done.stderr
    last = done.stdout.splitlines()[-1]
    assert len(last) == 64
    return last


def common_entries(seed: int, count: int) -> Entries:
    """Return entries that both releases understand, including many rejected ones, whose messages differ by release."""
    rng = random.Random(seed)

    def path() -> str:
        return "".join(f"/{rng.choice('abc')}" for _ in range(rng.randint(1, 3)))

    def command() -> Command:
        data = rng.randbytes(rng.randint(0, 300))
        return rng.choice(
            [
                MakeDirectory(path(), parents=rng.random() < 0.5),
                CommitFile(path(), len(data), data=data, parents=True),
                Rename(path(), path(), replace=True),
                Copy(path(), path()),
                Remove(path(), recursive=rng.random() < 0.3),
            ]
        )

    def envelope(number: int) -> bytes:
        key = f"key-{rng.randint(1, 40)}" if rng.random() < 0.4 else None
        return encode(Envelope(command(), 1_000 + number, key, b"f" if key else b""))

    return [[envelope(number) for _ in range(rng.randint(0, 8))] for number in range(count)]


def switch_format(present: int, version: int) -> bytes:
    return encode(Envelope(SwitchFormat(present, version), 1, format=UNDECIDED))


def copy_commands(number: int) -> list[bytes]:
    """Return commands that copy a directory twice: once at the next format's entry limit, and once above it."""
    top = f"/copies-{number}"
    return [
        encode(Envelope(command, 1))
        for command in (
            *(MakeDirectory(f"{top}/{name}", parents=True) for name in range(NEXT_COPY_ENTRIES_MAX)),
            Copy(top, f"{top}-few"),
            MakeDirectory(f"{top}/more"),
            Copy(top, f"{top}-many"),
        )
    ]


def next_format_commands(time_ms: int) -> list[bytes]:
    """Return a command and a field that this release does not know, encoded as the next release would."""
    return [
        msgspec.msgpack.encode([command, time_ms, key, b"f", NEXT_FORMAT])
        for command, key in (
            (["Stamp", "/a"], None),
            (["MakeDirectory", f"/labelled-{time_ms}", False, False, "label"], f"label-{time_ms}"),
        )
    ]


def test_two_releases_reach_the_same_state_before_and_after_the_format_switch(release: Release, tmp_path: Path) -> None:
    seed = choose_seed()
    before = [
        [switch_format(UNDECIDED, FORMAT_VERSION)],
        *common_entries(seed, 60),
        next_format_commands(5_000),
        copy_commands(1),
    ]
    before += common_entries(seed + 1, 20)
    ours, theirs = tmp_path / "ours", tmp_path / "theirs"
    assert state_hash(apply(ours, before)) == state_hash(apply(theirs, before, release))
    # The new format takes effect in the middle of an entry. Then the old release's state is upgraded in place.
    early, late = next_format_commands(6_000), next_format_commands(7_000)
    whole = [*before, [*early, *copy_commands(2), switch_format(FORMAT_VERSION, NEXT_FORMAT), *late, *copy_commands(3)]]
    whole += common_entries(seed + 2, 20)
    after = state_hash(apply(theirs, whole, release))
    assert after == state_hash(apply(ours, whole, release)) == state_hash(apply(tmp_path / "new", whole, release))


@pytest.mark.deep
def test_old_release_stops_before_a_switch_to_an_unsupported_format(release: Release, tmp_path: Path) -> None:
    before = [[switch_format(UNDECIDED, FORMAT_VERSION)], *common_entries(3, 10)]
    whole = [*before, [switch_format(FORMAT_VERSION, NEXT_FORMAT)], [], *common_entries(4, 10)]
    stopped = apply(tmp_path / "ours", whole)
    assert stopped.returncode != 0
    assert f"install a release that supports format {NEXT_FORMAT}" in stopped.stderr
    assert stopped.stdout.splitlines()[-1] == str(len(before)), "nothing from the switch on is applied"
    # The next release resumes as if it had never stopped. After that, the old release rejects the state.
    right = state_hash(apply(tmp_path / "new", whole, release))
    assert state_hash(apply(tmp_path / "ours", whole, release)) == right
    rejected = apply(tmp_path / "ours", whole)
    assert rejected.returncode != 0
    assert f"has data format {NEXT_FORMAT}, but this release supports formats up to {FORMAT_VERSION}" in rejected.stderr


@pytest.mark.deep
def test_hash_comparison_detects_a_release_that_uses_its_new_format_too_early(tmp_path: Path) -> None:
    no_check = ("server/state/applying/entries.py", "if max(needed, envelope.format) > self._meta.format:", "if False:")
    early = build_release(tmp_path / "early", *NEXT_EDITS, no_check)
    entries = [[switch_format(UNDECIDED, FORMAT_VERSION)], next_format_commands(5_000)[1:]]
    assert state_hash(apply(tmp_path / "ours", entries)) != state_hash(apply(tmp_path / "theirs", entries, early))


def test_new_rules_apply_only_after_the_format_switch(release: Release, tmp_path: Path) -> None:
    """A next release with unchanged rules has the same state up to the switch, and a different one after it."""
    same = build_release(
        tmp_path / "same", *NEXT_EDITS, ("server/state/rules.py", f"copy_entries_max={NEXT_COPY_ENTRIES_MAX}", "")
    )
    entries = [
        [switch_format(UNDECIDED, FORMAT_VERSION)],
        copy_commands(1),
        [*copy_commands(2), switch_format(FORMAT_VERSION, NEXT_FORMAT)],
    ]
    assert state_hash(apply(tmp_path / "1", entries, release)) == state_hash(apply(tmp_path / "2", entries, same))
    entries[-1] += copy_commands(3)
    assert state_hash(apply(tmp_path / "3", entries, release)) != state_hash(apply(tmp_path / "4", entries, same))


@pytest.mark.deep
def test_hash_comparison_detects_a_changed_limit_of_the_active_format(tmp_path: Path) -> None:
    line = "COPY_ENTRIES_MAX: Final = "
    changed = build_release(tmp_path / "changed", ("limits.py", f"{line}100_000", f"{line}{NEXT_COPY_ENTRIES_MAX}"))
    entries = [[switch_format(UNDECIDED, FORMAT_VERSION)], copy_commands(1)]
    assert state_hash(apply(tmp_path / "ours", entries)) != state_hash(apply(tmp_path / "theirs", entries, changed))


@pytest.mark.deep
def test_hashing_error_messages_would_make_releases_diverge(tmp_path: Path) -> None:
    """This is why the state hash omits ``detail``: two releases may word an error differently."""
    hashing = ("server/state/commands/encoding.py", "            result.replayed,\n", "            result.detail,\n")
    old, new = build_release(tmp_path / "old", hashing), build_release(tmp_path / "next", *NEXT_EDITS, hashing)
    entries = [[switch_format(UNDECIDED, FORMAT_VERSION)], [encode(Envelope(Remove("/a"), 1))]]
    assert state_hash(apply(tmp_path / "1", entries, old)) != state_hash(apply(tmp_path / "2", entries, new))
