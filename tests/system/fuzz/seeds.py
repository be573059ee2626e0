"""Seed inputs: valid data from the current encoders, and the corpus. The corpus holds earlier valid data (``real-*``,
written by ``python -m tests.system.fuzz.seeds``) and every input that has exposed a bug (``found-*``)."""

import json
import struct
import tempfile
from contextlib import closing
from functools import cache
from pathlib import Path

import msgspec
from blake3 import blake3

from raftfs.common.buckets import BucketConfiguration
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.chunks import hash_chunk
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.log.entries import NO_OP, encode_batch
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.log.term_file import TermFile
from raftfs.server.consensus.recovery.rejoin_file import RejoinFile, RejoinRecord
from raftfs.server.consensus.transport.compatibility import local_versions
from raftfs.server.consensus.transport.peer_port import PeerHello
from raftfs.server.data_directory import Identity, write_identity
from raftfs.server.offline.recovery import Recovery, SurveyMember, encode_recovery
from raftfs.server.service.repair.state_snapshot_installation import mark_state_snapshot_ready
from raftfs.server.state import Claim, StateMachine, copy_database
from raftfs.server.state.commands import (
    AccessPolicy,
    AmendVersion,
    Append,
    Author,
    BucketPolicy,
    ChosenSecret,
    ChunkRef,
    Command,
    CommitChunk,
    CommitFile,
    CompactAppends,
    CompactPatches,
    CompleteMultipart,
    Condition,
    ConfigureBucket,
    ConfigureObjectLock,
    ContentRange,
    Copy,
    CopySource,
    CopyVersion,
    CreateDependentKey,
    CreatePersonalKey,
    CreateScheduledSnapshot,
    DefaultRetention,
    Delegate,
    DelegatedLock,
    DeleteAccessPolicy,
    DeleteBinding,
    DeleteKeys,
    Envelope,
    Erase,
    Expire,
    Forget,
    Grant,
    HistoryPolicy,
    ImportBinding,
    ImportDeleteMarker,
    ImportDirectory,
    Imported,
    ImportHistoryPolicy,
    ImportLifecycle,
    ImportQuota,
    ImportRemoval,
    ImportShare,
    ImportSnapshot,
    ImportToken,
    KeyDeletion,
    LeaseAcquire,
    LeaseRelease,
    LeaseRenew,
    MakeDirectory,
    NominatedVersion,
    ObjectCondition,
    ObjectLock,
    Owner,
    Patch,
    PatchFile,
    PauseLifecycle,
    Person,
    Prune,
    PruneExpendable,
    PutDirectoryKey,
    ReadHold,
    RecordTokenUse,
    ReleaseWithheld,
    Remove,
    Rename,
    ReplaceChunk,
    ReportBackup,
    ReportReplicationLag,
    Retention,
    ReturnDelegation,
    RevokePerson,
    SetAccessPolicy,
    SetBinding,
    SetBucketPolicy,
    SetClock,
    SetCorsOrigins,
    SetFileLock,
    SetHistoryPolicy,
    SetLegalHold,
    SetLifecycle,
    SetMetadata,
    SetPlacement,
    SetPublic,
    SetQuota,
    SetReadHolds,
    SetRetention,
    SetSettings,
    SetUser,
    ShareCreate,
    ShareRevoke,
    SignIn,
    SkipCounters,
    Snapshot,
    SnapshotCreate,
    SnapshotDelete,
    SourceFile,
    SwitchFormat,
    TagVersion,
    TokenCreate,
    TokenRevoke,
    Transaction,
    TruncateContent,
    Undelete,
    UpdateServiceAccount,
    UploadAbort,
    UploadBegin,
    UploadChunk,
    UploadCopy,
    UploadExpire,
    UploadPlan,
    VersionAttributes,
    WithholdVersions,
    encode,
)
from raftfs.server.state.lifecycle_records import LifecycleRule, PassTotals
from raftfs.server.state.queries.listing import ListingQuery, encode_listing_cursor
from raftfs.server.state.standby_markers import (
    EntryTimestamps,
    Lag,
    ReplicatedObjects,
    StandbyMarker,
    StandbyMarkerChange,
)
from tests.system.security.route_table import examples

CORPUS = Path(__file__).parent / "corpus"
TOKEN = "raftfs_" + 43 * "A"
"""The root token of the fuzzed nodes."""
JOURNAL_ENTRIES = {
    index: (1 + index // 4, NO_OP if index % 4 == 0 else b"\x10" + bytes([index]) * (3 * index))
    for index in range(1, 13)
}
VOTE = (7, "n3")
STORED_CHUNK = b"a chunk that is there"
RECOVERY = Recovery(
    time_ms=1_700_000_000_000,
    id="n1",
    cluster_id="c",
    peer="127.0.0.1:7411",
    url="http://127.0.0.1:7401",
    uuid="new",
    old_uuid="old",
    index=12,
    term=1_000_003,
    last_term=3,
    former=[SurveyMember("n1", "127.0.0.1:7411", "http://127.0.0.1:7401", "old", voter=True)],
)
REJOINS = [
    RejoinRecord("terms", 1_700_000_000_000, ["journal/term: both copies are damaged"]),
    RejoinRecord("log", 1_700_000_000_001, ["journal/000000000001.segment: damaged record at offset 32"]),
    RejoinRecord("state", 1_700_000_000_002, []),
]
SNAPSHOT_INDEX_TERM = (4, 1)
COMMANDS: list[Command] = [
    MakeDirectory("/d/e", parents=True, exist_ok=True),
    CommitFile("/d/f", 3, data=b"abc", metadata={"a": "b"}, parents=True, if_absent=True),
    CommitFile("/g", 0, data=b"", content_type="text/plain", if_match=3),
    Copy("/d", "/copy", replace=True),
    ConfigureObjectLock("/d/e", DefaultRetention("governance", days=1)),
    CommitFile("/d/e/locked", 1, data=b"l", lock=ObjectLock(Retention("governance", 2**45), legal_hold=True)),
    SetRetention("/d/e/locked", None, None, bypass_governance=True),
    SetLegalHold("/d/e/locked", None, False),
    ConfigureBucket("/d", ["versioning", "tags"], BucketConfiguration(versioning="Enabled", tags={"k": "v"})),
    SetHistoryPolicy("/d", HistoryPolicy(60, 2)),
    SetPublic("/d/e/locked", True),
    TagVersion("/d/e/locked", "null", "k=v"),
    CommitFile("/d/old", 1, data=b"o", imported=Imported(1, 2)),
    CommitFile("/d/old", 1, data=b"p", imported=Imported(1, 1, position=2, ended_ms=2)),
    ImportDeleteMarker("/d/old", 3, 2),
    AmendVersion("/d/old", 14, 1, 2, VersionAttributes("text/plain", {"k": "v"}, True), ObjectLock(legal_hold=True)),
    ImportRemoval("/d/old"),
    ImportDirectory("/d/imported", 1, 2, {"k": "v"}),
    WithholdVersions(1, {"/d/f": [2]}),
    ReleaseWithheld("/d", True),
    Rename("/d/f", "/h", parents=True, if_match=2),
    SetMetadata("/h", {"a": None, "c": "d"}, "text/html"),
    UploadBegin("/u", 60_000),
    UploadBegin("/v", 60_000, "a-name", UploadPlan(1000, "text/plain", {"k": "v"}, if_match=3, note="filename dg==")),
    Append("/d/f", 4, data=b"more", offset=3, if_match=2),
    CompactAppends(1, 0, ChunkRef(bytes(range(32)), 7)),
    UploadChunk(1, 0, ChunkRef(bytes(range(32)), 1000)),
    UploadCopy(1, 1000, [ContentRange(1, 0, 1000)]),
    CommitFile("/u", 2000, upload=1, sources=[SourceFile("/g", 3)]),
    UploadAbort(2),
    SnapshotCreate("monday", 2, 60_000),
    Remove("/copy", recursive=True),
    Undelete("/copy", target="/back", parents=True),
    Undelete("/h", revision=3, replace=True),
    Forget("/h", [3, 5], if_match=2),
    SetSettings({"history_age_s": 0, "history_versions": None}),
    SetQuota("/d", files=100, bytes=10**6),
    SetLifecycle("/d", [LifecycleRule("r", prefix="f", tags={"k": "v"}, expire_s=1, noncurrent_s=1)], if_version=0),
    Expire("/d", 1, [SourceFile("/d/f", 2)], ["/d/f"], PassTotals(files=1)),
    PruneExpendable([NominatedVersion(3, 2, 3, ["/d/f"])]),
    SetReadHolds([ReadHold("/d/f", 2), ReadHold("/d", 2)], [ReadHold("/d", 1)]),
    PutDirectoryKey("/d/key", {"a": "b"}),
    DeleteKeys(
        [KeyDeletion("/d/key", True), KeyDeletion("/d/none"), KeyDeletion("/d/f", version_id="1", gaps=[(0, 0)])]
    ),
    PatchFile(CommitFile("/d/patched", 3, sources=[SourceFile("/d/f", 2)]), [Patch(0, b"new")]),
    CompactPatches(1, 2),
    CommitChunk(CommitFile("/d/chunk", 1000), ChunkRef(bytes(range(32)), 1000), ["n1", "n2"]),
    CopyVersion(CommitFile("/d/copy", 0), CopySource("/d/chunk", "null", None, ObjectCondition(["*"], [], 1000, 0))),
    CompleteMultipart(CommitFile("/d/parts", 1, b"x"), "id"),
    LeaseAcquire("jobs/nightly", "a host", 10_000),
    LeaseRenew("jobs/nightly", 1, 10_000),
    SetFileLock("/d/f", Claim("jobs/nightly", 1), 7, "write", 0, 10),
    Delegate("/d/f", Claim("jobs/nightly", 1), 1),
    ReturnDelegation("/d/f", Claim("jobs/nightly", 1), 1, [DelegatedLock(7, True, 0, 10)]),
    LeaseRelease("jobs/nightly", 1),
    ReportBackup("host: /backups", 3, 2, 100, 1500),
    ReportReplicationLag("a", "b", Lag(1500, 2, 3)),
    Transaction(
        [],
        [CommitFile("/followed/f", 1, data=b"f", parents=True)],
        StandbyMarkerChange(
            0,
            StandbyMarker("a", ["/followed"], 1, 5, is_promoted=True),
            False,
            ReplicatedObjects(),
            [EntryTimestamps(0, 1, 2)],
        ),
    ),
    TruncateContent(1, 2),
    ReplaceChunk(1, 0, 2),
    Erase([1, 2], [1], seal=True),
    Prune(),
    SnapshotDelete("monday"),
    SnapshotCreate("locked", expires_ms=1000, locked=True),
    CreateScheduledSnapshot(),
    UploadExpire(),
    SetClock(1_000),
    Remove("/copy", "directory", recursive=True),
    Transaction(
        [Condition("/d/f", revision=9), Condition("/no", exists=False), Condition("/d", is_directory=True)],
        [CommitFile("/d/g", 1, data=b"g"), MakeDirectory("/d/e"), Remove("/d/g")],
        authors=[Author("token", "ci"), None, Author("person", "a", "sso", "1")],
    ),
    TokenCreate(
        "t", [Grant("writer", "/d"), Grant("reader", "/")], digest=bytes(32), expires_ms=60_000, s3_secret="s" * 40
    ),
    TokenRevoke("t"),
    ShareCreate("s", "/d", digest=bytes(32), password=bytes(32), expires_ms=60_000, creator="t"),
    ShareCreate("all", "/d/f", revision=2),
    ShareCreate("unlisted", "/d", lists=False),
    ShareRevoke("s"),
    SetBucketPolicy("policy", "/d", BucketPolicy("{}", ["a*"], ["a/"]), "t"),
    RecordTokenUse([(1, 1000)]),
    ImportBinding(SetBinding("ops", "company", "groups", "ops", [Grant("admin", "/d")], replace=True), 1),
    ImportToken(
        TokenCreate("imported", [Grant("reader", "/d")], digest=b"i" * 32),
        created_ms=1,
        expires_at_ms=2**45,
        used_ms=2,
        person=Person("company", "1", "a"),
        bindings=["ops"],
        lifetime_ms=60_000,
        owner=Owner("", "", -1),
    ),
    ImportShare("link", "/d", b"l" * 32, None, "imported", 1, 2**45, None, True, None, False, Owner("imported", "", 0)),
    ImportQuota(SetQuota("/d", files=200, bytes=None), True, None),
    ImportHistoryPolicy("/deleted", HistoryPolicy(60, 2), 1),
    ImportLifecycle("/d", [LifecycleRule("r", expire_s=1)], {"r": Author("token", "ci")}, is_paused=True),
    PauseLifecycle("/d", is_paused=False),
    ImportSnapshot(Snapshot("imported", 2, 1, 2**45, False, True), None),
    SkipCounters(100),
    SetCorsOrigins(["https://*.example.org"]),
    SetBinding("staff", "company", "groups", "staff", [Grant("writer", "/d")], replace=True),
    SignIn(Person("company", "17", "editor"), [1], bytes(range(32)), "s" * 40, 60_000),
    CreatePersonalKey("laptop", [Grant("reader", "/d")], bytes(range(1, 33)), "k" * 40, 60_000),
    CreateDependentKey("app", bytes(range(2, 34)), "d" * 40, "ci", [Grant("reader", "/d")], 60_000),
    SetAccessPolicy(AccessPolicy("read", "{}", [Grant("get", "/d")])),
    SetUser(
        "ann", ChosenSecret("u" * 8, bytes(range(3, 35))), True, ["read"], ["all"], [], [AccessPolicy("all", "{}", [])]
    ),
    UpdateServiceAccount(
        "app", ChosenSecret("a" * 8, bytes(range(4, 36))), False, "{}", [Grant("get", "/d")], "a", "b"
    ),
    DeleteAccessPolicy("read"),
    RevokePerson("company", "17", shares=True, created_tokens=True),
    DeleteBinding("staff"),
    SetPlacement(0, 2, [["a", "b"]] * 256, ["c"]),
    SetPlacement(1, 2, [["a", "b"]] * 256, [], "c"),
    SwitchFormat(FORMAT_VERSION, FORMAT_VERSION + 1),
]
_HELLOS = [
    PeerHello("c", "b", "a", "raft", local_versions(), "ub", False),
    PeerHello("c", "b", "a", "bulk", local_versions(), "ub", True),
    PeerHello("c", "b", "a", "raft", local_versions(), "another", True),
    PeerHello("c", "x", "a", "raft", local_versions(), "ux", False),
    PeerHello("another", "b", "n1", "raft", local_versions(7), "ub", False),
]
INITIAL_ENTRIES = [
    encode(Envelope(CommitFile(f"/{name}", 1, data=b"x", parents=True), 1)) for name in ("a/b", "a/c", "d", "e")
]


def journal_files() -> dict[str, bytes]:
    """Return the files of a two-segment journal that contains JOURNAL_ENTRIES."""
    global _journal
    if not _journal:
        with tempfile.TemporaryDirectory() as folder:
            with closing(Journal(Path(folder), segment_bytes=400)) as journal:
                for index, (term, data) in JOURNAL_ENTRIES.items():
                    journal.add(data, index, term)
                    if index % 2:
                        journal.flush()
                journal.flush()
            _journal = {path.name: path.read_bytes() for path in Path(folder).iterdir()}
    return dict(_journal)


_journal: dict[str, bytes] = {}


def _state_snapshot_bytes() -> bytes:
    with tempfile.TemporaryDirectory() as folder:
        source, target = Path(folder) / "state.db", Path(folder) / "copy.db"
        with closing(StateMachine(source, version=FORMAT_VERSION)) as machine:
            for index, entry in enumerate(INITIAL_ENTRIES, 1):
                machine.apply(index, 1, [entry])
            copy_database(source, target)
        return target.read_bytes()


STATE_SNAPSHOT = _state_snapshot_bytes()


def _raft_messages() -> list[m.Message]:
    entries = [m.WireEntry(1, NO_OP), m.WireEntry(2, b"\x10" + encode_batch([b"one", b"two"]))]
    return [
        m.Append(1, 9, 4, 1, 4, []),
        m.Append(2, 1, 5, 1, 5, entries),
        m.Append(1, 3, 1, 1, 2, entries[:1]),
        m.StateSnapshotRequired(1, 4),
        m.AppendAck(1, 1, 4, False),
        m.AppendAck(1, 1, 2, True),
        m.VoteRequest(2, 9, 1),
        m.VoteRequest(2, 9, 1, True),
        m.PreVote(2, 9, 1),
        m.PreVoteGrant(2),
        m.TimeoutNow(1),
        m.VoteGrant(1),
        m.StaleTerm(3),
        m.Probe(1, 7),
        m.ProbeAck(1, 7),
        m.ReadIndexRequest(1, 7),
        m.ReadIndexAnswer(1, 7, None),
        m.ReadIndexAnswer(1, 7, 3),
    ]


def _term_file_bytes() -> bytes:
    with tempfile.TemporaryDirectory() as folder:
        with closing(TermFile(Path(folder) / "term")) as file:
            file.set(*VOTE)
        return (Path(folder) / "term").read_bytes()


def _identity_file_bytes() -> bytes:
    with tempfile.TemporaryDirectory() as folder:
        write_identity(Path(folder), Identity("6f9619ff-8b86-4d01-b42d-00cf4fc964ff", "n1", "c"))
        return (Path(folder) / "node.json").read_bytes()


def _rejoin_file_bytes(content: RejoinRecord) -> bytes:
    with tempfile.TemporaryDirectory() as folder:
        RejoinFile(Path(folder)).record_data_loss(content.stage, content.damaged, now_ms=content.since_ms)
        return (Path(folder) / "rejoin.json").read_bytes()


def _ready_file_bytes() -> bytes:
    index, term = SNAPSHOT_INDEX_TERM
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "ready.json"
        mark_state_snapshot_ready(path, index, term, blake3(STATE_SNAPSHOT).digest())
        return path.read_bytes()


def _bulk_frame(header: list[object], payload: bytes) -> bytes:
    packed = msgspec.msgpack.encode(header)
    return struct.pack(">H", len(packed)) + packed + payload


_ENTRY = {
    "path": "/f",
    "name": "f",
    "type": "file",
    "size": 1,
    "revision": 7,
    "created_ms": 1,
    "modified_ms": 2,
    "content_type": None,
    "metadata": {"a": "b"},
}
_PROBLEM = {
    "type": "about:blank",
    "title": "t",
    "status": 503,
    "detail": "d",
    "code": "unavailable",
    "outcome": "unknown",
}
_CLUSTER = {
    "cluster_id": "c",
    "revision": 1,
    "term": 2,
    "leader": None,
    "quorum": False,
    "members": [
        {
            "id": "n1",
            "url": "http://a",
            "peer": "a:1",
            "role": "leader",
            "reachable": True,
            "applied_index": 1,
            "lag": 0,
            "missing_chunks": 0,
        }
    ],
}
_REQUESTS = [
    "GET /v1/files/a/b?consistency=stale&revision=1 HTTP/1.1\r\nHost: test\r\nRange: bytes=0-3\r\n\r\n",
    'HEAD /v1/files/a HTTP/1.1\r\nHost: test\r\nIf-None-Match: "r1"\r\n\r\n',
    "GET /v1/dirs/?limit=2&recursive=true&glob=%2A.py&cursor=abc HTTP/1.1\r\nHost: test\r\n\r\n",
    "PUT /v1/files/n%C3%A4me?parents=true&ack=quorum HTTP/1.1\r\nHost: test\r\nContent-Length: 5\r\n"
    'Idempotency-Key: k1\r\nRaftfs-Meta-A: b%20c\r\nIf-Match: "r1"\r\nRaftfs-Timeout: 2\r\n\r\nhello',
    "PUT /v1/files/c HTTP/1.1\r\nHost: test\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
    "PUT /v1/files/d HTTP/1.1\r\nHost: test\r\nContent-Length: 1\r\n"
    "Repr-Digest: sha-256=:LCa0a2j/xo/5m0U8HTBBNBNCLXBkg7+g+YpeiGJm564=:\r\n\r\nx",
    "POST /v1/rename HTTP/1.1\r\nHost: test\r\nContent-Type: application/json\r\nContent-Length: 25\r\n\r\n"
    '{"from": "/a", "to":"/b"}',
    'PATCH /v1/files/a HTTP/1.1\r\nHost: test\r\nContent-Length: 24\r\n\r\n{"metadata": {"a": null}}'[:24],
    "DELETE /v1/dirs/a?recursive=true HTTP/1.1\r\nHost: test\r\nOrigin: http://test\r\n\r\n",
    "GET /v1/cluster HTTP/1.1\r\nHost: test\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n",
    "GET /readyz?verbose HTTP/1.0\r\n\r\n",
    "POST /v1/uploads?parents HTTP/1.1\r\nHost: test\r\nTus-Resumable: 1.0.0\r\nUpload-Length: 5\r\n"
    "Upload-Metadata: path L2EvYg==,filetype YS9i,flag\r\n\r\n",
    f"PATCH /v1/uploads/{32 * 'a'} HTTP/1.1\r\nHost: test\r\nContent-Type: application/offset+octet-stream\r\n"
    "Upload-Offset: 0\r\nUpload-Checksum: sha1 qvTGHdzF6KLavt4PO0gs2a6pQ00=\r\nContent-Length: 5\r\n\r\nhello",
]
_RESPONSES = [
    'HTTP/1.1 200 OK\r\nContent-Length: 5\r\nETag: "r5"\r\nRaftfs-Revision: 9\r\n\r\nhello',
    f'HTTP/1.1 201 Created\r\nETag: "r7"\r\nContent-Length: {len(json.dumps(_ENTRY))}\r\n\r\n{json.dumps(_ENTRY)}',
    f"HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/problem+json\r\nRaftfs-Error: unavailable\r\n"
    f"Raftfs-Outcome: not_applied\r\nRetry-After: 1\r\nContent-Length: {len(json.dumps(_PROBLEM))}\r\n\r\n"
    f"{json.dumps(_PROBLEM)}",
    "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
    "HTTP/1.1 307 Temporary Redirect\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n",
]


def _authorized_requests() -> list[bytes]:
    """Return ``_REQUESTS`` and one example request per route and method, all with the root token."""
    requests = [request.encode() for request in _REQUESTS]
    for method, target, body in examples():
        content = b"" if body is None else body if isinstance(body, bytes) else json.dumps(body).encode()
        head = f"{method} {target} HTTP/1.1\r\nHost: test\r\nContent-Length: {len(content)}\r\n\r\n"
        requests.append(head.encode() + content)
    return [one.replace(b"\r\n", f"\r\nAuthorization: Bearer {TOKEN}\r\n".encode(), 1) for one in requests]


def load_corpus(target: str) -> list[bytes]:
    """Return a target's stored corpus, followed by the current valid inputs that it lacks."""
    stored = [path.read_bytes() for path in sorted((CORPUS / target).iterdir())]
    return stored + [value for value in valid_inputs()[target] if value not in stored]


@cache
def valid_inputs() -> dict[str, list[bytes]]:
    """Return the valid inputs of each target. Where the first byte is a selector, the target documents its meaning."""
    stream = b"".join(struct.pack(">I", size) + bytes(size) for size in (0, 1, 5, 1000, 3))
    raft = [m.encode(message) for message in _raft_messages()]
    lists = [(b"\0\0", ListingQuery("/", False, None), ["a"]), (b"\0\xff", ListingQuery("/", True, None), ["a", "b"])]
    page = {"entries": [_ENTRY], "next": None, "revision": 3}
    texts = [json.dumps(value).encode() for value in (_ENTRY, _PROBLEM, _CLUSTER, page)]
    segments = [content for name, content in sorted(journal_files().items()) if name.endswith(".segment")]
    return {
        "frames": [stream, struct.pack(">I", 2001) + bytes(2001), stream[:-1]],
        "bulk": [
            _bulk_frame([1, "echo"], b"payload"),
            _bulk_frame([1, None, ""], b"answer"),
            _bulk_frame([1, "unavailable", "why"], b""),
            _bulk_frame([1, "not_found", "x"], b""),
        ],
        "heads": _authorized_requests(),
        "greetings": [msgspec.msgpack.encode(hello) for hello in _HELLOS],
        "handlers": [
            b"\0" + bytes(32),
            b"\1" + bytes(32) + b"chunk",
            b"\2" + bytes(64),
            b"\3" + msgspec.msgpack.encode([1, 0]),
            *(kind + hash_chunk(STORED_CHUNK) for kind in (b"\0", b"\x08", b"\x09")),
            b"\1" + hash_chunk(b"another") + b"another",
            b"\4" + msgspec.msgpack.encode({hash_chunk(data): data for data in (b"one", b"two")}),
        ],
        "messages": [bytes([way]) + raw for raw in raft for way in (0, 1, 3)],
        "journal": [bytes([number]) + content for number, content in enumerate(segments)],
        "term": [_term_file_bytes()],
        "identity": [_identity_file_bytes()],
        "rejoin": [_rejoin_file_bytes(content) for content in REJOINS],
        "recovery": [encode_recovery(RECOVERY)],
        "snapshot": [_ready_file_bytes()],
        "commands": [encode(Envelope(c, 5, f"k{n}", b"f")) for n, c in enumerate(COMMANDS)],
        "cursors": [prefix + _cursor_bytes(query, last) for prefix, query, last in lists],
        "bodies": [b"\xc8\0" + text for text in texts],
        "http": _authorized_requests(),
        "answers": [response.encode() for response in _RESPONSES],
    }


def _cursor_bytes(query: ListingQuery, last: list[str]) -> bytes:
    import base64

    text = encode_listing_cursor(query, 4, last)
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


def write_corpus() -> None:
    """Regenerate the ``real-*`` files of the corpus, and keep the ``found-*`` files."""
    for target, values in valid_inputs().items():
        folder = CORPUS / target
        folder.mkdir(parents=True, exist_ok=True)
        for old in folder.glob("real-*"):
            old.unlink()
        for number, value in enumerate(values):
            (folder / f"real-{number:02}.bin").write_bytes(value)


if __name__ == "__main__":
    write_corpus()
