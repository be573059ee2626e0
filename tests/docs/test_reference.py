"""The reference is up to date and complete, and each claim about security and the mount names an existing test."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any, Literal, get_args, get_origin

import raftfs
from docs import references
from docs.references.limits import readable
from docs.references.python import attributes
from raftfs import limits, settings
from raftfs.client.api.leases import AsyncLease
from raftfs.client.api.open_files import BinaryMode, Opening, TextMode
from raftfs.client.http.body import Body, SeekableBody
from raftfs.client.options import Configured
from raftfs.http.request import Peer
from raftfs.settings import FrontendSettings, NodeSettings, RaftTimes, Table
from tests.support.repository import ROOT


def undescribed(kind: type[object]) -> set[str]:
    """Return the keys without a docstring, which docs/reference/configuration.md could not describe."""
    return {name for name, _, words in attributes(kind) if not words}


def test_each_key_of_a_configuration_says_what_it_means() -> None:
    kinds = [kind for kind in vars(settings).values() if isinstance(kind, type) and issubclass(kind, Table)]
    assert {NodeSettings, FrontendSettings, RaftTimes} < set(kinds)
    assert {kind.__name__: keys for kind in kinds if (keys := undescribed(kind))} == {}
    assert "address" in undescribed(Peer)  # it has comments instead of docstrings


def test_parts_made_from_the_source_are_current() -> None:
    found = list(references.pages())
    assert {path.name for path, text, new in found if text != new} == set(), (
        "make them anew: .venv/bin/python -m docs.references"
    )
    assert sum(text.count("<!-- made by ") for _, text, _ in found) == len(references.PARTS)
    limits = next(text for path, text, _ in found if path.name == "limits.md")
    assert references.renewed(limits.replace("| 4 KiB |", "| 5 KiB |")) == limits


def test_limits_have_the_unit_that_their_name_says() -> None:
    shown = {
        "CHUNK_BYTES": "4 MiB", "FAILOVER_S": "0.1 s", "CLOCK_WRONG_MS": "10 s", "EVENT_AGE_MS_MAX": "7 d",
        "SCRUB_PERIOD_DAYS_DEFAULT": "30 d", "SCRUB_MB_PER_S_DEFAULT": "20 MB/s",
        "REQUESTS_PER_S_MAX": "1,000,000 a second", "DOCTOR_DISK_FREE_PERCENTS_MIN": "10 %", "MEMBERS_MAX": "9",
    }  # fmt: skip
    assert {name: readable(name, getattr(limits, name)) for name in shown} == shown


def unnamed(text: str) -> set[str]:
    """Return the public names of raftfs that the Python reference omits."""
    return {name for name in raftfs.__all__ if not re.search(rf"^(##+|\|) \[?`{name}`", text, flags=re.MULTILINE)}


def test_each_public_name_is_in_the_python_reference() -> None:
    text = (ROOT / "docs" / "reference" / "python.md").read_text(encoding="utf-8")
    assert unnamed(text) == {"errors"}  # errors have their own table
    assert unnamed(text.replace("## `Node`", "## `Nodes`")) == {"errors", "Node"}


NOT_FOR_ANNOTATIONS = {
    Body, SeekableBody,  # internal wrappers of the data that is passed to calls
    Configured,  # the base of both clients
    AsyncLease, Opening,  # only for `async with`
    BinaryMode, TextMode,  # the modes of Python's open
}  # fmt: skip


def named_in(annotation: Any) -> Iterator[Any]:
    """Yield the raftfs classes and the ``Literal`` types in an annotation."""
    kind = get_origin(annotation) or annotation
    if kind is Literal:
        yield annotation
        return
    if isinstance(kind, type) and kind.__module__.startswith("raftfs"):
        yield kind
    parts = annotation if isinstance(annotation, list) else get_args(annotation)
    yield from chain.from_iterable(map(named_in, parts))


def types_of_calls(client: type) -> Iterator[Any]:
    """Yield the types of the arguments and results of a client's public methods."""
    for name, call in inspect.getmembers(client, callable):
        if name.startswith("_") or not hasattr(raftfs.Client, name):
            continue
        signature = inspect.signature(call, eval_str=True)
        for annotation in [signature.return_annotation, *(each.annotation for each in signature.parameters.values())]:
            yield from named_in(annotation)


def with_fields(found: Iterable[Any]) -> set[Any]:
    known: set[Any] = set()
    new = {*found}
    while new - known:
        known |= new
        fields = [field for kind in known for field in getattr(kind, "model_fields", {}).values()]
        new = {kind for field in fields for kind in named_in(field.annotation) if get_origin(kind) is not Literal}
    return known


def not_offered(names: Iterable[str]) -> set[Any]:
    """Return the types in both clients' signatures, and in their fields, that are not among these exported names."""
    offered = [getattr(raftfs, name) for name in names]
    found = with_fields(chain(types_of_calls(raftfs.Client), types_of_calls(raftfs.AsyncClient)))
    return {kind for kind in found if kind not in offered}


def test_types_of_annotations_can_be_imported_from_raftfs() -> None:
    assert not_offered(raftfs.__all__) == NOT_FOR_ANNOTATIONS
    left = {*raftfs.__all__} - {"Entry", "Change", "Consistency"}
    assert not_offered(left) - NOT_FOR_ANNOTATIONS == {raftfs.Entry, raftfs.Change, raftfs.Consistency}


def unproved(text: str) -> list[str]:
    """Return the list items that name no test in an HTML comment, or one that does not exist."""
    items = re.findall(r"^- (.+)((?:\n  .+)*)", text, flags=re.MULTILINE)
    assert items
    named = [(claim, re.findall(r"<!--(.+?)-->", rest)) for claim, rest in items]
    return [claim for claim, tests in named if not tests or not all(_is_test(f"`{test}`") for test in tests)]


def _is_test(text: str) -> bool:
    named = re.fullmatch(r"`(tests/[\w/]+\.py)::(test_\w+)`", text)
    if named is None or not (ROOT / named[1]).exists():
        return False
    source = (ROOT / named[1]).read_text(encoding="utf-8")
    return re.search(rf"^(async )?def {named[2]}\(", source, flags=re.MULTILINE) is not None


def test_each_claim_of_the_threat_model_has_its_test() -> None:
    text = (ROOT / "docs" / "operations" / "threat-model.md").read_text(encoding="utf-8")
    defenses = text[: text.index("## Out of scope")]
    assert unproved(defenses) == []
    assert unproved(defenses.replace("::test_each_refusal_has_its_code_and_outcome-->", "::test_each_refusal-->")) == [
        "Paths with `..`, NUL or invalid UTF-8 are rejected."
    ]
    assert unproved("- A claim without a test.") == ["A claim without a test."]


MOUNT_FEATURES = {
    "`close`, `fsync`, `msync`": [
        "handlers/test_files.py::test_what_is_closed_is_read_elsewhere_at_once",
        "handlers/test_files.py::test_what_is_synced_is_read_by_who_has_it_open",
    ],
    "`O_EXCL`": ["handlers/test_files.py::test_only_one_creates"],
    "`O_APPEND`": ["content/test_concurrent_writers.py::test_an_append_is_saved_whole"],
    "Concurrent writers": ["content/test_concurrent_writers.py::test_pages_that_two_machines_change_at_once"],
    "`rename`, `unlink`": [
        "handlers/test_files.py::test_what_is_open_outlives_its_name",
        "handlers/test_files.py::test_a_file_that_moves_while_it_is_written",
        "handlers/test_renamed_directories.py::test_calls_go_to_the_renamed_directory",
    ],
    "Directory entries": ["handlers/test_directories.py::test_what_comes_and_goes_is_seen_elsewhere_at_once"],
    "`stat`": ["cache/test_kernel_cache.py::test_an_open_gets_what_was_closed"],
    "`flock`, `fcntl`": [
        "locking/test_file_locks.py::test_flock",
        "locking/test_file_locks.py::test_ranges_end_with_their_holder",
        "locking/test_file_locks.py::test_a_lock_of_an_open_file_ends_with_it",
        "locking/test_file_locks.py::test_a_lock_follows_its_file",
        "locking/test_file_locks.py::test_sqlite_from_two_machines",
        "locking/test_fencing.py::test_a_file_is_fenced_until_the_last_descriptor_is_closed",
        "locking/test_directory_locks.py::test_the_flock_command_excludes_other_machines",
    ],
    "Random writes": ["handlers/test_files.py::test_a_change_in_the_middle_of_a_large_file"],
    "`truncate`, holes, `mmap`, symbolic links, named pipes": [
        "handlers/test_files.py::test_truncate_and_holes",
        "handlers/test_files.py::test_mapped_files",
        "handlers/test_files.py::test_links_and_special_files",
    ],
    "Modes, owners, times": ["handlers/test_files.py::test_modes_owners_and_times"],
    "Extended attributes": ["handlers/test_xattrs.py::test_all_names_survive_a_write_and_a_rename"],
    "File names": ["handlers/test_files.py::test_names"],
    "`df`": ["handlers/test_files.py::test_space"],
}
"""The tests in tests/mount that verify each row of the POSIX compatibility table."""


def test_what_programs_may_expect_of_a_mount_has_its_tests() -> None:
    text = (ROOT / "docs" / "how-to" / "mount.md").read_text(encoding="utf-8")
    section = text.split("## POSIX compatibility\n")[1].split("\n#")[0]
    _header, _rule, *features = re.findall(r"^\| (.+?) \|", section, flags=re.MULTILINE)
    assert features == list(MOUNT_FEATURES)
    assert [test for test in chain(*MOUNT_FEATURES.values()) if not _is_test(f"`tests/mount/{test}`")] == []
