"""The survey that a dry run prints is accurate and complete."""

from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from raftfs.errors import ConfigError, Conflict
from raftfs.server.chunks.store import chunk_path
from raftfs.server.consensus import Configuration, MemberRecord
from raftfs.server.offline.recovery import Survey, choose, survivor
from raftfs.server.state import Reader
from raftfs.server.state.commands import (
    ChunkRef,
    Claim,
    Command,
    CommitFile,
    Copy,
    MakeDirectory,
    Remove,
    Rename,
    ReturnDelegation,
    SetMetadata,
    UploadAbort,
    UploadBegin,
    UploadChunk,
    UploadExpire,
)
from raftfs.server.state.reads.entries import stat_path
from tests.server.offline.stopped_nodes import (
    BIG_BYTES,
    MEMBERS,
    REFS,
    TERM,
    build_node,
    fully_applied_node,
    node_with_unapplied,
)


def survey(data_dir: Path, *, read_chunks: bool = False) -> Survey:
    with survivor(data_dir) as found:
        return found.survey(read_chunks=read_chunks)


def files(data_dir: Path) -> dict[str, bytes]:
    return {str(path.relative_to(data_dir)): path.read_bytes() for path in data_dir.rglob("*") if path.is_file()}


def test_survey_describes_an_intact_node(tmp_path: Path) -> None:
    data_dir = fully_applied_node(tmp_path / "n3")
    found = survey(data_dir)
    assert (found.id, found.cluster_id, found.uuid, found.role) == ("n3", "c", "uuid-3", "voter")
    assert [(m.id, m.peer, m.uuid, m.voter) for m in found.members] == [
        (m.id, m.peer, m.uuid, True) for m in MEMBERS.members
    ]
    assert (found.term, found.last_term_and_index, found.members_index) == (TERM, (TERM, 11), 2)
    assert (found.applied_index, found.revision, found.revision_after) == (11, 2, 2)
    assert (found.open_entries, found.open_changes) == (0, [])
    assert found.last_entry_ms == 1_011
    assert (found.missing_chunks, found.lost_files, found.lost_versions, found.lost_uploads) == (0, [], [], [])
    assert not found.is_only_voter


def test_the_files_of_a_missing_pack_are_reported(tmp_path: Path) -> None:
    with closing(build_node(tmp_path / "n3")) as log:
        log.add(CommitFile("/packed", 1000, data=bytes(1000)))
    (log.data_dir / "state.db-packs" / "1.pack").unlink()
    assert [(one.path, one.missing_bytes) for one in survey(log.data_dir).lost_files] == [("/packed", 1000)]


def test_survey_changes_no_files(tmp_path: Path) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    survey(data_dir)
    before = files(data_dir)
    survey(data_dir, read_chunks=True)
    assert files(data_dir) == before


def test_unapplied_entries_are_reported_with_their_results(tmp_path: Path) -> None:
    found = survey(node_with_unapplied(tmp_path / "n3"))
    assert (found.applied_index, found.last_index, found.open_entries) == (11, 13, 2)
    assert [(c.index, c.kind, c.paths, c.text, c.result) for c in found.open_changes] == [
        (12, "CommitFile", ["/small"], "write /small (3 bytes)", "replaced"),
        (12, "CommitFile", ["/tail"], "write /tail (4 bytes)", "created"),
    ]
    assert (found.revision, found.revision_after) == (2, 4)
    assert found.last_entry_ms == found.open_changes[-1].time_ms == 1_012


def test_command_without_a_description_is_shown_by_its_tag(tmp_path: Path) -> None:
    with closing(build_node(tmp_path / "n3")) as log:
        log.add(ReturnDelegation("/small", Claim("/lease", 1), 1), applied=False)
    assert [(c.kind, c.text) for c in survey(tmp_path / "n3").open_changes] == [("GiveBack", "GiveBack")]


def test_every_command_has_a_description(tmp_path: Path) -> None:
    commands: list[Command] = [
        MakeDirectory("/d"),
        Rename("/small", "/d/s"),
        Copy("/d/s", "/copy"),
        SetMetadata("/copy", {"a": "b"}),
        Remove("/copy"),
        UploadBegin("/u", 1),
        UploadChunk(4, 0, REFS[1]),
        UploadChunk(99, 0, REFS[1]),
        UploadAbort(4),
        UploadExpire(),
        CommitFile("/none/f", 1, data=b"x"),
    ]
    with closing(build_node(tmp_path / "n3")) as log:
        for command in commands:
            log.add(command, applied=False)
        log.add(configuration=Configuration(MEMBERS.members[1:]), applied=False)
    found = survey(tmp_path / "n3")
    assert [(c.text, c.result) for c in found.open_changes] == [
        ("create directory /d", "created"),
        ("rename /small to /d/s", "created"),
        ("copy /d/s to /copy", "created"),
        ("change the metadata of /copy", "ok"),
        ("delete /copy", "ok"),
        ("begin an upload to /u", "created"),
        ("100000 bytes at offset 0 of the upload to /u", "ok"),
        ("100000 bytes at offset 0 of upload 99", "upload not found"),
        ("abort an upload", "ok"),
        ("delete expired uploads", "ok"),
        ("write /none/f (1 bytes)", "not found"),
        ("set the members to n2, n3", "ok"),
    ]
    assert found.voters == ["n2", "n3"], "the newest configuration counts, committed or not"


def test_files_and_uploads_with_a_missing_chunk_are_reported(tmp_path: Path) -> None:
    data_dir = fully_applied_node(tmp_path / "n3")
    chunk_path(data_dir / "chunks", REFS[1].digest).unlink()
    found = survey(data_dir)
    (lost,) = found.lost_files
    assert (lost.path, lost.size, lost.missing_chunks, lost.missing_bytes) == ("/big", BIG_BYTES, 1, REFS[1].length)
    assert (found.missing_chunks, found.missing_bytes) == (1, REFS[1].length)
    assert (found.lost_versions, found.lost_uploads) == ([], [])
    chunk_path(data_dir / "chunks", REFS[0].digest).unlink()
    found = survey(data_dir)
    assert [lost.path for lost in found.lost_uploads] == ["/unfinished"]
    assert found.lost_files[0].missing_bytes == 2 * REFS[0].length


def test_file_replaced_by_an_unapplied_entry_counts_as_an_old_version(tmp_path: Path) -> None:
    with closing(build_node(tmp_path / "n3")) as log:
        log.add(CommitFile("/big", 1, data=b"x"), applied=False)
    chunk_path(tmp_path / "n3/chunks", REFS[1].digest).unlink()
    found = survey(tmp_path / "n3")
    assert found.lost_files == []
    assert [(lost.path, lost.size) for lost in found.lost_versions] == [("/big", BIG_BYTES)]


def test_file_created_by_unapplied_entries_is_checked_too(tmp_path: Path) -> None:
    other = ChunkRef(bytes(32), 77)
    with closing(build_node(tmp_path / "n3")) as log:
        log.add(UploadBegin("/late", 1_000_000), applied=False)
        log.add(UploadChunk(4, 0, other), applied=False)
        log.add(CommitFile("/late", 77, upload=4), applied=False)
    found = survey(tmp_path / "n3")
    assert [(lost.path, lost.missing_bytes) for lost in found.lost_files] == [("/late", 77)]
    with closing(Reader(tmp_path / "n3/state.db")) as reader:
        assert reader.run_query(stat_path, "/late") is None, "the node's own state was left alone"


def test_truncated_chunk_is_always_missing_but_a_flipped_one_only_if_read(tmp_path: Path) -> None:
    data_dir = fully_applied_node(tmp_path / "n3")
    path = chunk_path(data_dir / "chunks", REFS[1].digest)
    good = path.read_bytes()
    path.write_bytes(good[:-1])
    assert survey(data_dir).missing_chunks == 1
    path.write_bytes(b"X" + good[1:])
    assert survey(data_dir).missing_chunks == 0
    assert survey(data_dir, read_chunks=True).missing_chunks == 1
    assert path.exists(), "a dry run moves nothing"


def test_survey_distinguishes_a_learner_from_a_removed_member(tmp_path: Path) -> None:
    learner = MemberRecord("n3", "127.0.0.1:7413", "http://127.0.0.1:7403", "uuid-3", voter=False)
    with closing(build_node(tmp_path / "a", members=MEMBERS.with_member(learner))):
        pass
    assert survey(tmp_path / "a").role == "learner"
    with closing(build_node(tmp_path / "b", members=MEMBERS.without_member("n3"))):
        pass
    assert survey(tmp_path / "b").role == "removed"


def altered(found: Survey, **values: object) -> Survey:
    return msgspec.structs.replace(found, **values)


def test_survivor_with_the_most_data_is_chosen(tmp_path: Path) -> None:
    five = Configuration(tuple(MemberRecord(f"n{n}", f"h:{n}", f"http://h:{n}", f"uuid-{n}") for n in range(1, 6)))
    with closing(build_node(tmp_path / "n3", members=five)):
        pass
    ours = survey(tmp_path / "n3")
    longer = altered(ours, id="n1", uuid="uuid-1", last_index=ours.last_index + 1)
    newer = altered(ours, id="n2", uuid="uuid-2", last_term=ours.last_term + 1, last_index=1)
    poorer = altered(ours, id="n4", uuid="uuid-4", missing_bytes=1)
    assert choose([ours]) is ours
    assert choose([ours, longer]) is longer
    assert choose([longer, newer]) is newer
    assert choose([poorer, ours]) is ours
    with pytest.raises(
        Conflict, match="n1, n2, n3 form a majority of n1, n2, n3, n4, n5, so no recovery is needed: start them"
    ):
        choose([ours, longer, newer])
    with pytest.raises(ConfigError, match="belongs to cluster 'other'"):
        choose([ours, altered(longer, cluster_id="other")])
    with pytest.raises(ConfigError, match="same id"):
        choose([ours, altered(ours, uuid="x")])


def test_entry_known_to_be_committed_outweighs_a_later_term(tmp_path: Path) -> None:
    """Raft, section 5.4.2: a leader of term 6 committed an entry of term 4 with the lost members, and n1 learned of the
    commit. n3 has an entry of term 5 at that index, from a leader that reached no other member."""
    five = Configuration(tuple(MemberRecord(f"n{n}", f"h:{n}", f"http://h:{n}", f"uuid-{n}") for n in range(1, 6)))
    with closing(build_node(tmp_path / "n3", members=five)) as log:
        last = log.last_index
    ours = survey(tmp_path / "n3")
    assert ours.term_runs == [(1, TERM)]
    later = altered(ours, last_index=last + 1, last_term=TERM + 1, term_runs=[(1, TERM), (last + 1, TERM + 1)])
    knows = altered(ours, id="n1", uuid="uuid-1", last_index=last + 1, applied_index=last + 1, term_runs=[(1, TERM)])
    assert later.last_term_and_index > knows.last_term_and_index
    assert choose([later, knows]) is knows
    lagging = altered(knows, applied_index=last)
    assert choose([later, lagging]) is later
    longer = altered(later, last_index=last + 2, term_runs=[(1, TERM), (last + 2, TERM + 1)])
    assert choose([longer, knows]) is longer, "it has that entry"


def test_overlong_chunk_is_not_lost_even_in_quarantine(tmp_path: Path) -> None:
    data_dir = fully_applied_node(tmp_path / "n3")
    path = chunk_path(data_dir / "chunks", REFS[1].digest)
    path.write_bytes(path.read_bytes() + b"surplus")
    assert survey(data_dir).missing_chunks == 0
    path.rename(data_dir / "chunks" / "quarantine" / path.name)
    assert survey(data_dir, read_chunks=True).missing_chunks == 0
