"""Every table of the state is either exported or declared transient, so that a new one cannot be left out unnoticed.

If a test here fails after a change of the schema, export the new data through ``raftfs.copying.portable``, or declare
below why a restored cluster and a promoted standby can do without it.
"""

import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftfs import AsyncClient
from raftfs.common.net.tokens import public_share_name, share_name
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import write_configuration, write_snapshot
from raftfs.copying.portable.omissions import Omissions
from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import Code, Envelope, encode
from raftfs.server.state.lifecycle_records import LifecycleRule
from tests.fault_injection.in_memory.cluster import InProcessCluster

POLICY = (
    '{"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/*"}]}'
)

CONFIGURATION = {
    "access_policy": "",
    "binding": "number",
    "cors_origin": "",
    "history_policy": "deleted_at",
    "lifecycle": "version since dated_after set_ms due_ms late_ms passed_ms totals",
    "lock_configuration": "",
    "owner": "key token account",
    "quota": "inode",
    "s3_key": "token",
    "setting": "",
    "share": "id revision inode is_of_file temporary_key",
    "snapshot": "revision steady_end_ms",
    "token": "id is_workload bindings parent",
}
"""The tables of the configuration, with the columns that a copy fills itself: local numbers, schedules, and what only
sessions have. All other columns must be equal in a copy."""

_VERSION = "inode rev_from size created_ms modified_ms content content_type metadata"
FILES = {
    "dirent": "parent name inode rev_from",
    "version": _VERSION,
    "kept_version": f"id path since until ended_ms removed origin version_id due_ms read_at {_VERSION}",
    "locked_version": f"id path origin since until ended_ms removed_at removed_ms {_VERSION} "
    "mode retain_until_ms steady_end_ms default_from_ms legal_hold gap_from gap_to",
    "dirent_past": "parent name inode rev_from rev_to ended_ms gone",  # as far as S3 lists it or a snapshot has it
    "version_past": f"{_VERSION} rev_to ended_ms",  # likewise
    "marker_id": "revision id",
    "authorship": "revision author delayed until marked",
}
"""The tables that the exports of the tree and of versions describe, with all their columns. ``test_version_copy``
compares the copies."""

TRANSIENT = {
    "how the bytes of the exported versions are stored": (
        "chunk content content_appended content_chunk content_freed content_share content_truncated pack patch patched "
        "series"
    ),
    "totals and indexes, which a copy derives from what it is given": "below kept_below name_end removal",
    "the members and the log of one cluster; the counters are exported only to be skipped": (
        "cluster_identity jump membership meta placement sqlite_sequence timeline"
    ),
    "the history of changes, which is addressed by revisions of one cluster": (
        "event lasting_change minute rule_purge version_change"
    ),
    "what was deleted permanently, and is absent from the export": "erasure erasure_queue forgotten pruned_history",
    "the progress of background work": (
        "authorship_pruning clock_rewind directory_gone keeping_job lifecycle_hour lifecycle_step pruning"
    ),
    "held by running clients, which must start again": "delegation lease lock outcome read_hold upload",
    "the role of one cluster in replication, and reports about its copies": (
        "backup copied copied_without_ids failed_path lag marker replication_progress withheld_total withheld_version"
    ),
}
"""Reason → the tables that are not exported."""


@pytest.fixture
def schema(tmp_path: Path) -> Iterator[sqlite3.Connection]:
    StateMachine(tmp_path / "state.db", version=FORMAT_VERSION).close()
    with closing(sqlite3.connect(tmp_path / "state.db")) as db:
        yield db


def columns_of(db: sqlite3.Connection, table: str) -> list[str]:
    return [name for (name,) in db.execute("SELECT name FROM pragma_table_info(?)", (table,))]


def test_every_table_is_exported_or_declared_transient(schema: sqlite3.Connection) -> None:
    tables = [name for (name,) in schema.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
    assert sorted(tables) == sorted([*CONFIGURATION, *FILES, *" ".join(TRANSIENT.values()).split()])


def test_versions_have_no_unknown_column(schema: sqlite3.Connection) -> None:
    assert {table: " ".join(columns_of(schema, table)) for table in FILES} == FILES


async def configure_everything(cluster: InProcessCluster) -> None:
    """Give every column of the configuration a value."""
    node = cluster.nodes["n1"]
    now_ms = int(time.time() * 1000)

    async def apply(command: c.Command, token: int = 0) -> None:
        envelope = Envelope(command, now_ms, token=token, format=FORMAT_VERSION)
        result = await node.consensus.propose(encode(envelope), timeout_s=60)
        assert result.code < Code.NOT_FOUND, result

    grants = [c.Grant("admin", "/")]
    hour_ms = 3_600_000
    await apply(c.SetBinding("staff", "sso", "groups", "staff", grants))
    conditions = [c.ClaimCondition("ref", "refs/tags/", is_prefix=True), c.ClaimCondition("repository_id", "1")]
    await apply(c.SetBinding("release", "sso", "", "", grants, conditions=conditions))
    await apply(c.SignIn(c.Person("sso", "1", "Ann"), [1], b"s" * 32))
    session = node.service.reader.run_query(find_token, digest=b"s" * 32).id
    await apply(c.CreatePersonalKey("key", [], b"k" * 32, "k" * 40, hour_ms), session)
    await apply(c.TokenCreate("app", grants, b"t" * 32, hour_ms, 9, "t" * 40, is_issuer=True), session)
    app = node.service.reader.run_query(find_token, name="app").id
    await apply(c.CreateDependentKey("account", b"d" * 32, "d" * 40, restriction=[c.Grant("reader", "/a")]), app)
    await apply(c.SetBinding("ops", "sso", "groups", "ops", grants), app)
    await apply(c.UpdateServiceAccount("account", is_enabled=False, label="nightly"), app)
    await apply(c.SetAccessPolicy(c.AccessPolicy("all", "{}", grants, [c.Grant("delete", "/")])), app)
    await apply(c.SetUser("user", c.ChosenSecret("u" * 8, b"u" * 32), policies=["all"]), app)
    await apply(c.RecordTokenUse([(app, now_ms)]))
    for command in (
        c.SetCorsOrigins(["https://a.example", "https://b.example"]),
        c.SetSettings({"snapshot_every_s": 3600, "snapshot_keep_s": 7200, "snapshot_locked": 1}),
        c.ConfigureObjectLock("/a", c.DefaultRetention("governance", days=1)),
        c.ConfigureObjectLock("/b", c.DefaultRetention("compliance", years=1)),
        c.SetHistoryPolicy("/a", c.HistoryPolicy(60, 2)),
        c.MakeDirectory("/deleted"),
        c.SetHistoryPolicy("/deleted", c.HistoryPolicy()),
        c.Remove("/deleted"),
        c.SetLifecycle("/a", [LifecycleRule("old", expire_s=60)]),
        c.PauseLifecycle("/a", is_paused=True),
        c.SetQuota("/a", 5, 6),
        c.ShareCreate(share_name(b"l" * 32), "/a", b"l" * 32, b"p" * 32, hour_ms, "app"),
        c.SetBucketPolicy(f"policy-{public_share_name('/b')}", "/b", c.BucketPolicy(POLICY, ["*"], []), "app"),
        c.SnapshotCreate("monday", None, hour_ms),
        c.CreateScheduledSnapshot(),
    ):
        await apply(command, app)


def read_configuration_tables(path: Path) -> dict[str, list[dict[str, Any]]]:
    tables = {}
    with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
        for table, own_columns in CONFIGURATION.items():
            names = [name for name in columns_of(db, table) if name not in own_columns.split()]
            condition = "kind IS NOT 'session'" if table == "token" else "1"  # people sign in again
            rows = db.execute(f"SELECT {', '.join(names)} FROM {table} WHERE {condition} ORDER BY {', '.join(names)}")
            tables[table] = [dict(zip(names, row, strict=True)) for row in rows]
    return tables


async def test_copy_has_every_column_of_the_configuration(tmp_path: Path) -> None:
    async with (
        InProcessCluster(tmp_path / "a", nodes=1) as original,
        InProcessCluster(tmp_path / "b", nodes=1) as copy,
        AsyncClient(original.urls[0]) as source,
        AsyncClient(copy.urls[0]) as target,
    ):
        await source.mkdir("/a")
        await source.mkdir("/b")
        await configure_everything(original)
        omissions = Omissions()
        wanted = await read_configuration(source, omissions)
        for snapshot in wanted.snapshots:
            await write_snapshot(target, snapshot, await target.revision(), omissions)
        await write_configuration(target, wanted, omissions, replace=True)
        assert not omissions

        expected = read_configuration_tables(tmp_path / "a/n1/state.db")
        for table, rows in expected.items():
            unused = [name for name in rows[0] if not any(row[name] for row in rows)]
            assert not unused, f"give these columns of {table} a value in configure_everything"
        assert read_configuration_tables(tmp_path / "b/n1/state.db") == expected
