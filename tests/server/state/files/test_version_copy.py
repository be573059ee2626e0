"""``CopyVersion``, ``CompleteMultipart`` and S3's conditions."""

import pytest

from raftfs.common.buckets import BucketConfiguration, PublicAccessBlock
from raftfs.server.state import commands as c
from raftfs.server.state.chunks.uploads import summarize_uploads
from raftfs.server.state.commands import Code, ObjectCondition
from raftfs.server.state.erasure.remnants import find_next_erasure_batch, find_unreachable_content_tails
from raftfs.server.state.formats import min_format_for_command
from raftfs.server.state.object_lock_records import ObjectLock
from raftfs.server.state.reads.chunks import chunks_in_sequence_order
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.reads.history import list_events
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from raftfs.server.state.tables.patches import apply_patches, read_content
from tests.server.state.driver import CheckedDriver, chunk, open_test_machine
from tests.server.state.versioning.support import DAY_MS, must, prune, read_version, versioned_bucket

SOURCE = c.CopySource("/b/source")
METADATA = {"s3:sums": "4 etag", "s3:parts": "4x1", "s3:tags": "a=1", "owner": "ada"}
REDIRECT = "s3:x-amz-website-redirect-location"


@pytest.fixture
def store(checked_driver):
    versioned_bucket(checked_driver)
    checked_driver.now_ms = 5_500
    checked_driver.put("/b/source", b"data", content_type="text/old", metadata=METADATA | {REDIRECT: "/old"})
    must(checked_driver, c.UploadBegin("/b/target", DAY_MS, "s3u-id"))
    return checked_driver


def copy(source=SOURCE, **fields):
    return c.CopyVersion(c.CommitFile("/b/target", 0, **fields), source)


def completion(**fields):
    return c.CompleteMultipart(c.CommitFile("/b/target", 4, b"data", **fields), "id")


def upload_names(store):
    return {one.name for one in store.reader.run_query(summarize_uploads)}


@pytest.mark.parametrize("replace_metadata", [False, True])
@pytest.mark.parametrize("replace_tags", [False, True])
def test_directives_select_the_attributes(store, replace_metadata, replace_tags):
    file = c.CommitFile("/b/target", 0, content_type="text/new", metadata={"s3:tags": "b=2", "new": "yes"})
    stat = must(store, c.CopyVersion(file, SOURCE, replace_metadata, replace_tags)).stat
    expected = {"s3:sums": "4 etag", "s3:parts": "4x1", "s3:tags": "b=2" if replace_tags else "a=1"}
    expected |= {"new": "yes"} if replace_metadata else {"owner": "ada"}
    assert stat.metadata == expected
    assert stat.content_type == ("text/new" if replace_metadata else "text/old")
    assert store.read("/b/target") == b"data"


def test_new_checksums_replace_all_of_the_source(store):
    requested = {"s3:sums": "4 other", REDIRECT: "/new"}
    assert must(store, copy(metadata=requested)).stat.metadata == requested | {"s3:tags": "a=1", "owner": "ada"}


@pytest.mark.parametrize(
    ("met", "unmet"),
    [
        ({"etags": ["other", "etag"]}, {"etags": ["other"]}),
        ({"etags": ["*"]}, {"etags": []}),
        ({"other_etags": ["other"]}, {"other_etags": ["etag"]}),
        ({"other_etags": []}, {"other_etags": ["*"]}),
        ({"size": 4}, {"size": 0}),
        ({"modified_from_s": 5}, {"modified_from_s": 6}),
        ({"modified_until_s": 5}, {"modified_until_s": 4}),
    ],
)
def test_conditions_of_source_and_target(store, met, unmet):
    met = ObjectCondition(**met)
    unmet = ObjectCondition(**unmet)
    store.assert_rejected(c.CommitFile("/b/target", 0, b"", condition=met), Code.NOT_FOUND)
    store.assert_rejected(copy(c.CopySource("/b/source", condition=unmet)), Code.PRECONDITION_FAILED)
    must(store, copy(c.CopySource("/b/source", condition=met)))
    must(store, c.SetMetadata("/b/target", {"changes": "only the revision"}))
    for write in (copy, completion):
        store.assert_rejected(write(condition=unmet), Code.PRECONDITION_FAILED)
        must(store, write(condition=met))


def test_one_of_two_conditional_writes_in_an_entry_wins(store):
    write = c.CommitFile("/b/source", 1, b"x", condition=ObjectCondition(["etag"]))
    assert min_format_for_command(write) == 8
    envelope = c.encode(c.Envelope(write, store.now_ms))
    assert [one.code for one in store.apply_entry(envelope, envelope)] == [Code.REPLACED, Code.PRECONDITION_FAILED]


def test_append_changes_the_etag(store):
    revision = must(store, c.Append("/b/source", 1, b"x")).revision
    stale = c.CopySource("/b/source", condition=ObjectCondition(["etag"]))
    store.assert_rejected(copy(stale), Code.PRECONDITION_FAILED)
    must(store, copy(c.CopySource("/b/source", condition=ObjectCondition([f"{revision:032x}-0"]))))


def test_copy_of_a_kept_version_outlives_it(store):
    old = must(store, c.CommitChunk(c.CommitFile("/b/source", 100), chunk(1))).stat
    marker = must(store, c.Remove("/b/source")).marker_id
    must(store, c.TagVersion("/b/source", old.version_id, "later=1"))
    prune(store)
    named = c.CopySource("/b/source", old.version_id)
    for missing in (SOURCE, c.CopySource("/b/source", marker), c.CopySource("/b")):
        store.assert_rejected(copy(missing), Code.NOT_FOUND)
    store.assert_rejected(copy(c.CopySource("/b/source", old.version_id, must_be_current=True)), Code.FORBIDDEN)
    store.assert_rejected(copy(c.CopySource("/b/source", old.version_id, revision=1)), Code.SOURCE_CHANGED)

    result = must(store, copy(named))
    assert [one.version_id for one in result.operations] == [old.version_id]
    assert result.stat.metadata == {"s3:tags": "later=1"}
    must(store, c.Forget("/b/source", [], version_ids=[old.version_id]))
    store.assert_rejected(copy(named), Code.NOT_FOUND)
    prune(store)
    assert store.read("/b/target") == [chunk(1)]
    must(store, c.Forget("/b/target", [result.revision]))
    prune(store)
    assert not store.reader.run_query(chunks_in_sequence_order, 0, 10)


def test_copy_of_an_appended_file_is_independent_of_it(store):
    must(store, c.Append("/b/source", 1, b"1"))
    must(store, copy())
    secret = must(store, c.Append("/b/source", 6, b"secret"))
    must(store, c.Forget("/b/source", [secret.revision]))
    prune(store)
    batch = store.reader.run_query(find_next_erasure_batch)
    ((content, size),) = store.reader.run_query(find_unreachable_content_tails, batch).items()
    must(store, c.TruncateContent(content, size))
    must(store, c.Append("/b/target", 1, b"2"))
    assert (store.read("/b/source"), store.read("/b/target")) == (b"data1", b"data12")


def test_copy_of_a_patched_file_lacks_later_patches(store):
    def patch(offset):
        file = c.CommitFile("/b/source", 4, sources=[c.SourceFile("/b/source", store.stat("/b/source").revision)])
        must(store, c.PatchFile(file, [c.Patch(offset, b"_")]))

    patch(0)
    must(store, copy())
    patch(1)
    (piece,) = store.reader.run_query(read_content, store.reader.run_query(open_version, "/b/target").content, 0, 4)
    assert apply_patches(piece.data, 0, piece.patches) == b"_ata"


def test_standby_copies_no_withheld_version_and_no_hidden_change(store):
    old = store.stat("/b/source")
    store.put("/b/source", b"new")
    marker = StandbyMarker("source", ["/b"], 1)
    must(store, c.Transaction([], [], StandbyMarkerChange(0, marker)))
    outside = c.CommitFile("/outside", 0)
    named = c.CopyVersion(outside, c.CopySource("/b/source", old.version_id))
    must(store, named)
    must(store, c.WithholdVersions(1, {"/b/source": [old.revision]}))
    store.assert_rejected(named, Code.NOT_FOUND)
    must(store, c.Transaction([], [c.CommitFile("/b/source", 0, b"")], StandbyMarkerChange(1, marker, is_hidden=True)))
    assert store.do(c.CopyVersion(outside, SOURCE)).code is Code.CATCHING_UP


def test_copy_has_neither_the_acl_nor_the_lock_of_its_source(store):
    must(store, c.ConfigureObjectLock("/b"))
    must(store, c.CommitFile("/b/source", 1, b"x", public=True, lock=ObjectLock(legal_hold=True)))
    result = must(store, copy())
    assert not result.stat.is_public
    must(store, c.Forget("/b/target", [result.revision]))


@pytest.mark.parametrize("write", [copy, completion])
def test_write_is_guarded_and_recorded_like_a_put(store, write):
    hold = ObjectLock(legal_hold=True)
    replaced = store.put("/b/target", b"old").stat
    store.assert_rejected(write(if_absent=True), Code.PRECONDITION_FAILED)
    store.assert_rejected(write(lock=hold), Code.OBJECT_LOCK_NOT_ENABLED)
    store.assert_rejected(write(imported=c.Imported(1, 1)), Code.INVALID)
    block = BucketConfiguration(public_access_block=PublicAccessBlock(block_public_acls=True))
    must(store, c.ConfigureBucket("/b", ["public_access_block"], block))
    store.assert_rejected(write(public=True), Code.FORBIDDEN)
    must(store, c.SetQuota("/b", bytes=10))
    store.assert_rejected(write(), Code.QUOTA_EXCEEDED)
    must(store, c.SetQuota("/b", bytes=11))
    must(store, c.ConfigureObjectLock("/b"))

    result = must(store, write(lock=hold))
    (change,) = store.reader.run_query(list_events, result.revision - 1)[0].changes
    assert (change.kind, change.path, change.version_id) == ("modified", "/b/target", result.stat.version_id)
    store.assert_rejected(c.Forget("/b/target", [result.revision]), Code.OBJECT_LOCKED)
    prune(store)
    assert read_version(store, "/b/target", replaced.version_id) == b"old"


@pytest.mark.parametrize("write", [copy, completion])
def test_standby_rejects_the_write(store, write):
    must(store, c.Transaction([], [], StandbyMarkerChange(0, StandbyMarker("source", ["/b"], 1))))
    store.assert_rejected(write(), Code.READ_ONLY)


def test_completion_ends_only_its_own_upload_and_only_once(store):
    others = {"s3b-id-foreign": "/b/other", "s3b-id2-1": "/b/target", "s3u-id2": "/b/target"}
    for name, path in {"s3b-id-1": "/b/target", "s3p-id-1": "/b/target", **others}.items():
        must(store, c.UploadBegin(path, DAY_MS, name))
    store.assert_rejected(c.CompleteMultipart(c.CommitFile("/b/other", 0, b""), "id"), Code.UPLOAD_NOT_FOUND)
    must(store, completion())
    assert upload_names(store) == set(others)
    store.assert_rejected(completion(), Code.UPLOAD_NOT_FOUND)


def test_completion_deletes_a_bounded_number_of_parts(tmp_path):
    with CheckedDriver(tmp_path / "state.db", lambda path: open_test_machine(path, prune_rows_max=3)) as store:
        for name in ("s3u-id", "s3b-id-1", "s3b-id-2", "s3p-id-1", "s3p-id-2"):
            must(store, c.UploadBegin("/b/target", DAY_MS, name))
        must(store, completion(parents=True))
        assert upload_names(store) == {"s3p-id-2"}
