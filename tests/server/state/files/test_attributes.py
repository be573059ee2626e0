"""Which file attributes the state machine preserves or drops when contents change."""

from pathlib import Path

import pytest

from raftfs import limits
from raftfs.common.disk.file_attributes import EXECUTABLE, SYMLINK_TYPE, modification_ms
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import Append, Code, CommitFile, Patch, PatchFile, SetMetadata, SourceFile
from raftfs.server.state.reads.entries import stat_path
from tests.server.state.driver import Driver

OWNER = {"uid": "1000", "gid": "100"}
PRIVATE = OWNER | {"mode": "0100600"}


def write(driver: Driver, metadata: dict[str, str], content_type: str = "text/plain") -> dict[str, str]:
    result = driver.do(CommitFile("/f", 1, b"x", content_type=content_type, metadata=metadata))
    assert result.stat is not None, result.detail
    assert driver.reader.run_query(stat_path, "/f").metadata == result.stat.metadata
    return result.stat.metadata


@pytest.mark.parametrize(
    ("old", "given", "expected"),
    [
        (PRIVATE | {"mtime": "5", "ctime": "5", "s3:sums": "1 a", "note": "n"}, {}, PRIVATE),
        (PRIVATE, {"mtime": "7"}, PRIVATE | {"mtime": "7"}),
        (PRIVATE, {"mode": "0100640", "uid": "0"}, {"mode": "0100640", "uid": "0", "gid": "100"}),
        ({"mode": "33152"}, {}, {"mode": "33152"}),  # as s3fs spells 0600
        ({"mode": "600"}, {}, {"mode": "600"}),
        ({"mode": "fast", "uid": "user-7", "gid": "-1"}, {}, {}),
        (OWNER | {"mode": "0106755"}, {}, OWNER | {"mode": "0100755"}),
        (OWNER, {"mode": "0104755"}, OWNER | {"mode": "0100755"}),
        (PRIVATE, OWNER | {"mode": "0104755"}, OWNER | {"mode": "0104755"}),
        (OWNER | {"mode": "0120777"}, {}, OWNER),  # a symbolic link
        (OWNER | {"mode": "020666", "rdev": "259"}, {}, OWNER),
        (PRIVATE, {"mode": EXECUTABLE}, OWNER | {"mode": "0100700"}),
        ({"mode": "0100640"}, {"mode": EXECUTABLE}, {"mode": "0100750"}),
        ({"mode": "0100744"}, {"mode": EXECUTABLE}, {"mode": "0100744"}),
        ({}, {"mode": EXECUTABLE}, {"mode": "0100755"}),
    ],
)
def test_overwrite_inherits_a_valid_mode_owner_and_group(
    driver: Driver, old: dict[str, str], given: dict[str, str], expected: dict[str, str]
) -> None:
    write(driver, old)
    assert write(driver, given) == expected


def test_symlinks_and_regular_files_do_not_inherit_each_others_mode(driver: Driver) -> None:
    write(driver, PRIVATE)
    assert write(driver, {}, SYMLINK_TYPE) == OWNER
    write(driver, {"mode": "0777"}, SYMLINK_TYPE)
    assert write(driver, {}) == OWNER


def test_a_patched_file_keeps_its_owner(driver: Driver) -> None:
    write(driver, PRIVATE | {"mtime": "5"})
    file = CommitFile("/f", 1, sources=[SourceFile("/f", driver.reader.run_query(stat_path, "/f").revision)])
    assert driver.do(PatchFile(file, [Patch(0, b"y")])).code is Code.REPLACED
    assert driver.reader.run_query(stat_path, "/f").metadata == PRIVATE


def test_append_drops_attributes_that_describe_the_old_contents(driver: Driver) -> None:
    outdated = {"mtime": "5", "ctime": "5", "s3:sums": "1 a", "s3:upload": "u", "md5chksum": "YQ=="}
    write(driver, OWNER | outdated | {"mode": "0104750", "note": "n", "mc-attrs": "gid:0/mode:33188/mtime:5#1/uid:0"})
    driver.do(Append("/f", 1, b"y"))
    retained = {"mode": "0100750", "note": "n", "mc-attrs": "gid:0/mode:33188/uid:0"}
    assert driver.reader.run_query(stat_path, "/f").metadata == OWNER | retained


def test_write_is_rejected_if_inherited_attributes_exceed_the_metadata_limit(driver: Driver) -> None:
    write(driver, PRIVATE)
    full = {f"key{number}": "" for number in range(limits.METADATA_KEYS_MAX)}
    result = driver.do(CommitFile("/f", 1, b"y", metadata=full))
    assert result.code is Code.INVALID
    assert "mode, owner and group" in result.detail
    assert driver.reader.run_query(stat_path, "/f").metadata == PRIVATE


def test_an_attribute_can_be_removed(driver: Driver) -> None:
    write(driver, PRIVATE)
    driver.do(SetMetadata("/f", {"mode": None}))
    assert write(driver, {}) == OWNER


def test_format_4_does_not_inherit_attributes(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", lambda path: StateMachine(path, version=4)) as driver:
        write(driver, PRIVATE)
        assert write(driver, {}) == {}
        assert write(driver, {"mode": EXECUTABLE}) == {"mode": EXECUTABLE}
        write(driver, {"mode": "0104755", "s3:sums": "1 a", "mtime": "5"})
        driver.do(Append("/f", 1, b"y"))
        assert driver.reader.run_query(stat_path, "/f").metadata == {"mode": "0104755", "s3:sums": "1 a"}


@pytest.mark.parametrize(
    ("metadata", "expected_ms"),
    [
        ({"mtime": "1600000000"}, 1_600_000_000_000),
        ({"mtime": "1600000000.123456789"}, 1_600_000_000_123),
        ({"mtime": "2020-09-13T14:26:40.123456789+02:00"}, 1_600_000_000_123),
        ({"mtime": "2020-09-13T08:56:40-03:30"}, 1_600_000_000_000),
        ({"mtime": "2020-09-13T12:26:40Z"}, 1_600_000_000_000),
        ({"mtime": "0"}, 0),
        ({"mtime": "-86400"}, -86_400_000),
        ({"mc-attrs": "atime:1#0/gid:0/mode:33188/mtime:1600000000#5000000/uid:0"}, 1_600_000_000_005),
        ({"s3cmd-attrs": "atime:1/md5:ab/mtime:1600000000/uid:0"}, 1_600_000_000_000),
        ({"mtime": "7", "mc-attrs": "mtime:9#0"}, 7000),
        *(
            ({name: prefix + text}, 42)
            for name, prefix in (("mtime", ""), ("mc-attrs", "mtime:"))
            for text in ("", "soon", "nan", "1e9", "999999999999", "-999999999999", "9" * 5000, "2020-13-45T00:00:00Z")
        ),
    ],
)
def test_modification_time_is_parsed_from_metadata_or_falls_back(metadata: dict[str, str], expected_ms: int) -> None:
    assert modification_ms(metadata, 42) == expected_ms
