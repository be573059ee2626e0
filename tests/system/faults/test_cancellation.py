"""Every public asynchronous operation is cancelled at each of its suspension points, against a real node.

Afterwards no task, connection, permit, open file, lease, upload or temporary snapshot may be left, and the object must
work for its next call. A scenario prepares an operation, passes it to ``trial.cancel``, and checks what is specific
to it. It runs once for each point, until the operation ends without having been cancelled.
"""

import asyncio
import contextlib
import inspect
import io
import itertools
import os
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any, Final, TypeAlias

import pytest

import raftfs
from docs.references.clients import namespaces
from raftfs import AsyncClient, Slice, Transaction, UnfinishedUpload, limits
from raftfs.client.api.leases import AsyncLease
from raftfs.client.api.namespace import coroutine_methods
from raftfs.client.threads import CLIENT_THREADS
from raftfs.common.net.tokens import HOLD_PREFIX
from raftfs.common.thread_pool import SERVER_THREADS, ThreadPool
from raftfs.copying import backup
from raftfs.errors import LeaseLost, RaftfsError
from raftfs.models.sign_in import DeviceAuthorization
from raftfs.server.service.service import ABANDONED_UPLOADS_ROUND_S
from raftfs.testing import LocalCluster
from tests.support.clusters import NO_ELECTIONS
from tests.support.suspension_points import Cancellation

pytestmark = pytest.mark.cluster

LARGE: Final = b"".join(b"%07d" % number + bytes(100_000) + b"\n" for number in range(12))
"""More than one request or block holds."""
TREE: Final = {"a": b"1", "d/b": b"2", "large": LARGE}
_path_numbers = itertools.count()


class Trial:
    """One run of a scenario. ``path`` does not exist in the store, and ``local`` is an empty directory."""

    def __init__(self, fs: AsyncClient, local: Path, point: int) -> None:
        self.fs = fs
        self.path = f"/trial-{next(_path_numbers)}"
        self.local = local
        self.cancellation = Cancellation(point)
        self.cancel = self.cancellation.run

    def write_local_tree(self) -> None:
        (self.local / "d").mkdir()
        for name, data in TREE.items():
            (self.local / name).write_bytes(data)

    async def assert_no_late_local_changes(self) -> None:
        """A thread must not create or delete files once its call has ended, apart from hidden temporary ones."""
        before = set(self.local.rglob("[!.]*"))
        await wait_until_empty(busy_thread_pools)
        assert set(self.local.rglob("[!.]*")) == before

    def assert_only_whole_local_files(self) -> None:
        found = {file.relative_to(self.local).as_posix(): file for file in self.local.rglob("*") if file.is_file()}
        assert [name for name, file in found.items() if file.read_bytes() != TREE.get(name)] == []

    async def assert_absent_or(self, data: bytes) -> None:
        with contextlib.suppress(FileNotFoundError):
            is_whole = await self.fs.read(self.path) == data
            assert is_whole


Scenario: TypeAlias = Callable[..., Awaitable[None]]
SCENARIOS: Final[list[Any]] = []
COVERED: Final[set[str]] = set()


def covers(operations: str, *variants: Any, deep: bool = False) -> Callable[[Scenario], Scenario]:
    """Register a scenario for these operations, once for each of the ``variants`` of its second argument."""

    def register(scenario: Scenario) -> Scenario:
        COVERED.update(operations.split())
        marks = [pytest.mark.deep] if deep else []
        if not variants:
            SCENARIOS.append(pytest.param(scenario, id=scenario.__name__, marks=marks))
        for variant in variants:
            bound = partial(_run_variant, scenario, variant)
            SCENARIOS.append(pytest.param(bound, id=f"{scenario.__name__}-{variant}", marks=marks))
        return scenario

    return register


async def _run_variant(scenario: Scenario, variant: Any, trial: Trial) -> None:
    await scenario(trial, variant)


def methods_of(kinds: str, methods: str) -> str:
    return " ".join(f"{kind}.{method}" for kind in kinds.split() for method in methods.split())


# Backups come first, while the store is small


@covers("backup.create backup.create_tar backup.create_tar_file", "create", "create_tar", "create_tar_file", deep=True)
async def backup_creation(trial: Trial, name: str) -> None:
    target = io.BytesIO() if name == "create_tar" else trial.local / "backup"
    await trial.cancel(lambda: getattr(backup, name)(trial.fs, target, secrets=False, concurrency=1))
    if name == "create":
        await backup.create(trial.fs, trial.local / "backup", secrets=False)


@covers("backup.send_report", "report", deep=True)
async def backup_report(trial: Trial, _: str) -> None:
    report = trial.local.parent / "report.json"
    if not report.exists():
        await backup.create_tar(trial.fs, io.BytesIO(), secrets=False, defer_report=report)
    await trial.cancel(lambda: backup.send_report(trial.fs, report))


@covers("backup.restore backup.restore_paths backup.restore_secrets", "all", "paths", "secrets", deep=True)
async def backup_restoration(trial: Trial, part: str) -> None:
    """The store is not empty and the backup has no secrets, so two of the operations end with an error."""
    directory = trial.local.parent / "backup"
    if not directory.exists():
        await backup.create(trial.fs, directory, secrets=False)
    with contextlib.closing(backup.open_source(directory)) as source:
        if part == "paths":
            await trial.cancel(lambda: backup.restore_paths(trial.fs, source, ["/tree"], to=trial.path, concurrency=1))
            return
        with contextlib.suppress(RaftfsError):
            if part == "all":
                await trial.cancel(lambda: backup.restore(trial.fs, source))
            else:
                await trial.cancel(lambda: backup.restore_secrets(trial.fs, source, trial.local / "identity"))


# Leases


async def enter_and_leave(block: contextlib.AbstractAsyncContextManager[Any]) -> None:
    async with block:
        await asyncio.sleep(0)


@covers("lease AsyncLease.__aenter__ AsyncLease.__aexit__")
async def free_lease(trial: Trial) -> None:
    await trial.cancel(lambda: enter_and_leave(trial.fs.lease(trial.path, ttl_s=600)))
    await asyncio.gather(*trial.fs._transport.channel._cleanups)
    await enter_and_leave(trial.fs.lease(trial.path, timeout=0))


@covers("lease")
async def lease_that_another_client_holds(trial: Trial) -> None:
    first = await trial.fs.leases.acquire(trial.path, ttl_s=0.1)
    await trial.cancel(lambda: enter_and_leave(trial.fs.lease(trial.path, ttl_s=600)))
    await asyncio.gather(*trial.fs._transport.channel._cleanups)
    with contextlib.suppress(LeaseLost):
        await trial.fs.leases.release(trial.path, first.token)
    await enter_and_leave(trial.fs.lease(trial.path, timeout=0))


@covers("Leases.acquire")
async def single_acquisition(trial: Trial) -> None:
    await trial.cancel(lambda: trial.fs.leases.acquire(trial.path, ttl_s=600))
    if not trial.cancellation.has_cancelled:
        await trial.fs.leases.release(trial.path)


@covers("AsyncLease.wait_lost")
async def waiting_for_the_loss_of_a_lease(trial: Trial) -> None:
    async with trial.fs.lease(trial.path) as lease:
        with contextlib.suppress(TimeoutError):
            await trial.cancel(lambda: asyncio.wait_for(lease.wait_lost(), 0.01))
        assert lease._renewal_task is not None
        assert not lease._renewal_task.done()


@covers("close __aenter__ __aexit__")
async def whole_life_of_a_client(trial: Trial) -> None:
    async def use() -> None:
        async with AsyncClient._from_options(trial.fs.options) as fs, fs.lease(trial.path, ttl_s=600):
            await fs.stat("/tree")

    sockets = open_descriptors("socket:")
    await trial.cancel(use)
    # The trial's own client connects when it refreshes its list of members.
    await wait_until_empty(lambda: open_descriptors("socket:") - sockets - pooled_sockets(trial.fs))


# Iterators

LISTINGS: Final[dict[str, Callable[[AsyncClient], AsyncIterator[Any]]]] = {
    "list": lambda fs: fs.list("/tree", page_size=2),
    "glob": lambda fs: fs.glob("/tree/*"),
    "walk": lambda fs: fs.walk("/tree"),
    "list(export)": lambda fs: fs._export_pages("/tree", limit=3),
}


async def collect(items: AsyncIterator[Any], found: list[Any]) -> None:
    async for item in items:
        found.append(item)  # the items must survive a cancellation


@covers(" ".join(name for name in LISTINGS if "(" not in name), *LISTINGS)
async def continued_listing(trial: Trial, name: str) -> None:
    items = LISTINGS[name](trial.fs)
    found: list[Any] = []
    await trial.cancel(lambda: collect(items, found))
    await collect(items, found)
    assert found == [item async for item in LISTINGS[name](trial.fs)]


@covers("AsyncWatch.__anext__ AsyncWatch.poll AsyncWatch.asend", "__anext__", "poll", "asend")
async def continued_watch(trial: Trial, method: str) -> None:
    since = await trial.fs.revision()
    events = trial.fs.watch(trial.path, since=since)
    revisions = []

    async def take_one() -> None:
        event = await getattr(events, method)(*([] if method == "__anext__" else [None]))
        revisions.append(event.revision)

    first = await trial.fs.write(trial.path, b"1")
    await trial.cancel(take_one)
    second = await trial.fs.write(trial.path, b"2")
    while len(revisions) < 2:
        await take_one()
    assert revisions == [first.revision, second.revision]
    await events.aclose()


@covers(
    "watch AsyncWatch.__aenter__ AsyncWatch.__aexit__ AsyncWatch.aclose AsyncWatch.athrow", "block", "loop", "throw"
)
async def abandoned_watch(trial: Trial, use: str) -> None:
    async def block() -> None:
        async with trial.fs.watch(trial.path) as events:
            await events.poll(0)

    async def loop() -> None:
        async for _ in trial.fs.watch("/tree", since=0):
            return

    async def throw() -> None:
        events = trial.fs.watch(trial.path)
        await events.poll(0.01)
        with contextlib.suppress(KeyError):
            await events.athrow(KeyError)

    await trial.cancel({"block": block, "loop": loop, "throw": throw}[use])


# Open files

_READER_METHODS: Final = "read readline chunks __anext__ close __aenter__ __aexit__"


@covers(
    methods_of("AsyncReader AsyncTextReader", _READER_METHODS) + " AsyncReader.read_some AsyncReader.seek",
    *("rb read", "rb read_some", "rb readline", "rb lines", "rb chunks", "rb seek", "r read", "r lines", "r chunks"),
)
async def continued_reading(trial: Trial, use: str) -> None:
    mode: Any
    mode, method = use.split()
    pieces: list[Any] = []
    async with trial.fs.open("/tree/large", mode) as file:
        items = file.chunks(500_000) if method == "chunks" else file

        async def read_the_rest() -> None:
            if method in ("lines", "chunks"):
                await collect(items, pieces)
                return
            if method == "seek":
                await file.seek(1_100_000)
                await file.read(1)
                await file.seek(0)
            while piece := await getattr(file, method.replace("seek", "read"))(500_000):
                pieces.append(piece)

        await trial.cancel(read_the_rest)
        if method == "seek":
            pieces.clear()
        await read_the_rest()
    is_complete = (b"".join(pieces) if mode == "rb" else "".join(pieces).encode()) == LARGE
    assert is_complete


@covers("open")
async def block_of_a_reader(trial: Trial) -> None:
    async def read() -> None:
        async with trial.fs.open("/tree/large", "rb") as file:
            await file.read(1)

    await trial.cancel(read)


_WRITER_METHODS: Final = "write close abort __aenter__ __aexit__"


@covers("open " + methods_of("AsyncWriter AsyncTextWriter", _WRITER_METHODS), "wb", "a", "wb abort")
async def block_of_a_writer(trial: Trial, use: str) -> None:
    mode: Any = use.split()[0]

    async def write() -> None:
        async with trial.fs.open(trial.path, mode) as file:
            for _ in range(2):
                await file.write(LARGE if "b" in mode else LARGE.decode())
            if "abort" in use:
                await file.abort()

    await trial.cancel(write)
    await trial.assert_absent_or(2 * LARGE)


@covers("AsyncWriter.write AsyncWriter.close write", "open", "write(async)", deep=True)
async def file_of_several_parts(trial: Trial, use: str) -> None:
    data = bytes(limits.WRITTEN_PART_BYTES + len(LARGE))

    async def pieces() -> AsyncIterator[bytes]:
        yield data

    async def write() -> None:
        async with trial.fs.open(trial.path, "wb") as file:
            await file.write(data)

    await trial.cancel(write if use == "open" else lambda: trial.fs.write(trial.path, pieces()))
    await trial.assert_absent_or(data)


@covers("AsyncWriter.write")
async def writer_that_is_closed_after_a_cancelled_write(trial: Trial) -> None:
    file = await trial.fs.open(trial.path, "wb")
    await trial.cancel(lambda: file.write(bytes(limits.WRITTEN_PART_BYTES + len(LARGE))))
    if trial.cancellation.has_cancelled:
        with pytest.raises(ValueError, match="discarded"):
            await file.close()
        assert not await trial.fs.exists(trial.path)
    await file.abort()


# Transfers


async def large_in_pieces() -> AsyncIterator[bytes]:
    yield LARGE[:1000]
    yield LARGE[1000:]


async def write_in_transaction(fs: AsyncClient, path: str) -> None:
    async with fs.transaction() as tx:
        tx.write(path, LARGE)


async def write_after_reads(path: str, tx: raftfs.AsyncReadingTransaction) -> None:
    assert not await tx.exists(path)
    await tx.read("/tree/large", stop=10)
    await tx.read_text("/tree/large", errors="replace")
    await tx.read_with_stat("/tree/large")
    await tx.stat("/tree/a")
    await tx.list("/tree")
    tx.remove(path, missing_ok=True)
    tx.write(path, LARGE)


@covers("transact " + methods_of("AsyncReadingTransaction", "exists list read read_text read_with_stat stat"))
async def transaction_that_reads(trial: Trial) -> None:
    await trial.cancel(lambda: trial.fs.transact(partial(write_after_reads, trial.path)))
    await trial.assert_absent_or(LARGE)


@covers("replacing")
async def replacement_of_a_directory(trial: Trial) -> None:
    async def publish() -> None:
        async with trial.fs.replacing(f"{trial.path}/set") as staged:
            await trial.fs.write(f"{staged}/new", b"")

    await trial.fs.write(f"{trial.path}/set/old", b"", parents=True)
    await trial.cancel(publish)
    await asyncio.gather(*trial.fs._transport.channel._cleanups)
    found = [entry.path.removeprefix(trial.path) async for entry in trial.fs.list(trial.path, recursive=True)]
    assert found in (["/set", "/set/old"], ["/set", "/set/new"])


@covers("diff")
async def comparison_of_directories(trial: Trial) -> None:
    await trial.cancel(lambda: trial.fs.diff("/tree", "/tree/d"))


def transaction_that_puts(local: Path, path: str) -> Transaction:
    tx = Transaction()
    tx.put(local, path)
    return tx


UPLOADS: Final[dict[str, Callable[[Trial], Awaitable[Any]]]] = {
    "write": lambda t: t.fs.write(t.path, LARGE),
    "write(iterable)": lambda t: t.fs.write(t.path, iter([LARGE[:1000], LARGE[1000:]])),
    "write(async)": lambda t: t.fs.write(t.path, large_in_pieces()),
    "write_text": lambda t: t.fs.write_text(t.path, LARGE.decode()),
    "append": lambda t: t.fs.append(t.path, LARGE),
    "update": lambda t: t.fs.update(t.path, lambda _: LARGE, default=b""),
    "put(file)": lambda t: t.fs.put(io.BytesIO(LARGE), t.path),
    "compose": lambda t: t.fs.compose(t.path, [Slice("/tree/large", 0, 10), LARGE[10:]]),
    "transaction": lambda t: write_in_transaction(t.fs, t.path),
    "transaction(built)": lambda t: t.fs._commit(transaction_that_puts(t.local / "large", t.path)),
}


@covers(" ".join(name for name in UPLOADS if "(" not in name), *UPLOADS)
async def upload(trial: Trial, name: str) -> None:
    (trial.local / "large").write_bytes(LARGE)
    await trial.cancel(lambda: UPLOADS[name](trial))
    await trial.assert_absent_or(LARGE)


@covers("put", "put")
@covers("put_tree Sync.put", "put_tree", "sync", deep=True)
async def resumable_upload(trial: Trial, name: str) -> None:
    """The upload of a local file stays on purpose, and the next call must use it up."""
    trial.write_local_tree()
    operation = {
        "put": partial(trial.fs.put, trial.local / "large", trial.path),
        "put_tree": partial(trial.fs.put_tree, trial.local, trial.path, concurrency=2),
        "sync": partial(trial.fs.sync.put, trial.local, trial.path, concurrency=2),
    }[name]
    await trial.cancel(operation)
    await operation()


DOWNLOADS: Final[dict[str, Callable[[Trial], Awaitable[Any]]]] = {
    "read": lambda t: t.fs.read("/tree/large"),
    "read_text": lambda t: t.fs.read_text("/tree/large", timeout=60),
    "read_with_stat": lambda t: t.fs.read_with_stat("/tree/large"),
    "get": lambda t: t.fs.get("/tree/large", t.local),
    "get(file)": lambda t: t.fs.get("/tree/large", io.BytesIO()),
    "get_tree": lambda t: t.fs.get_tree("/tree", t.local, concurrency=2),
    "Sync.get": lambda t: t.fs.sync.get("/tree", t.local, concurrency=2),
}


@covers(" ".join(name for name in DOWNLOADS if "(" not in name), *DOWNLOADS)
async def download(trial: Trial, name: str) -> None:
    await trial.cancel(lambda: DOWNLOADS[name](trial))
    await trial.assert_no_late_local_changes()
    trial.assert_only_whole_local_files()


@covers("Sync.copy", "same cluster", "other client", deep=True)
async def remote_sync(trial: Trial, target: str) -> None:
    async with AsyncClient._from_options(trial.fs.options) as other:
        to = other if target == "other client" else None
        await trial.cancel(lambda: trial.fs.sync.copy("/tree", trial.path, to=to, concurrency=2))


@covers("Sync.both", deep=True)
async def two_way_sync(trial: Trial) -> None:
    await trial.fs.copy("/tree/d", trial.path)
    (trial.local / "a").write_bytes(b"1")
    operation = partial(trial.fs.sync.both, trial.local, trial.path, concurrency=1)
    await trial.cancel(operation)
    await trial.assert_no_late_local_changes()
    await operation()
    assert sorted(file.name for file in trial.local.iterdir()) == ["a", "b"]


@covers("Snapshots.restore Trash.restore", "snapshot", "trash", deep=True)
async def restoration(trial: Trial, source: str) -> None:
    await trial.fs.copy("/tree/d", trial.path)
    revision = await trial.fs.revision()
    await trial.fs.remove(f"{trial.path}/b")
    if source == "snapshot":
        await trial.cancel(lambda: trial.fs.snapshots.restore(trial.path, revision=revision))
    else:
        await trial.cancel(lambda: trial.fs.trash.restore(f"{trial.path}/b"))


# Operations that only send requests, one after the other, and keep no state between them

_REQUESTS_ONLY: Final = """
    copy exists isdir isfile list_page mkdir remove rename revision rmdir set_metadata stat
    Auth Bindings Buckets Cluster History HistoryPolicies LifecycleRules Policies Quotas Retention ServiceAccounts
    Shares Tokens Uploads Users
    Leases.list Leases.release Leases.renew SnapshotCatalog Trash.list
"""
_DEVICE: Final = DeviceAuthorization.model_construct(device_code="a", interval_s=0, expires_s=60)
_ARGUMENTS: Final[dict[str, Any]] = {
    "changes": {},
    "expires_s": 900,
    "metadata": {},
    "mode": None,
    "moment": "1h",
    "on": True,
    "origins": [],
    "policies": [],
    "policy": None,
    "rules": [],
    "since": 1,
    "tags": {},
    "token": 1,
    "Auth.login_with_code": {"code_verifier": 43 * "a", "redirect_uri": "http://127.0.0.1:1/"},
    "Auth.login_with_device": {"device": _DEVICE},
    "Bindings.create": {"claim": "sub", "value": "a", "grants": ["reader:/"]},
    "History.delete": {"revisions": 1},
    "Uploads.abort": {"uploads": [UnfinishedUpload("/a", 0, 0, 0, False, (32 * "a",))]},
    "Cluster.add": {"member": "n1", "peer": "127.0.0.1:1", "url": "http://127.0.0.1:1"},
}


def client_operations() -> dict[str, Callable[[AsyncClient], Callable[..., Any]]]:
    """Return the name of each operation of the client, and a function that finds its method."""
    found: dict[str, Any] = {name: attrgetter(name) for name in asynchronous_methods(AsyncClient)}
    for path, namespace in namespaces().items():
        for name, method in coroutine_methods(namespace).items():
            found[method.__qualname__] = attrgetter(f"{path}.{name}")
    return dict(sorted(found.items()))


def asynchronous_methods(kind: type) -> list[str]:
    """Return the public methods that are coroutines, or return an asynchronous iterator or context manager."""
    found = []
    for name, method in inspect.getmembers(kind, inspect.isfunction):
        if name.startswith("_") and name not in ("__aenter__", "__aexit__", "__anext__"):
            continue
        result = str(inspect.signature(method).return_annotation)
        if inspect.iscoroutinefunction(method) or "Async" in result or "Opening" in result:
            found.append(name)
    return found


_SIMPLE: Final = [name for name in client_operations() if {name, name.partition(".")[0]} & {*_REQUESTS_ONLY.split()}]


@covers(" ".join(_SIMPLE), *_SIMPLE)
async def requests(trial: Trial, name: str) -> None:
    """The arguments are made up, so the server rejects many of these requests."""
    method = client_operations()[name](trial.fs)
    word = trial.path.removeprefix("/")
    arguments = {
        one.name: _ARGUMENTS.get(one.name, word)
        for one in inspect.signature(method).parameters.values()
        if one.default is one.empty and one.kind is not one.VAR_KEYWORD
    }
    with contextlib.suppress(RaftfsError):
        await trial.cancel(lambda: method(**arguments | _ARGUMENTS.get(name, {})))


# The test


def busy_thread_pools() -> list[ThreadPool]:
    pools = (CLIENT_THREADS.current(), SERVER_THREADS.current())
    return [pool for pool in pools if pool is not None and pool.busy_threads]


def open_descriptors(prefix: str) -> set[str]:
    targets = set()
    for number in os.listdir("/proc/self/fd"):
        with contextlib.suppress(FileNotFoundError):
            targets.add(os.readlink(f"/proc/self/fd/{number}"))
    return {target for target in targets if target.startswith(prefix)}


def pooled_sockets(fs: AsyncClient) -> set[str]:
    transports = fs._transport.channel.get_session().connector._transports
    numbers = [each.get_extra_info("socket").fileno() for each in transports if not each.is_closing()]
    return {os.readlink(f"/proc/self/fd/{number}") for number in numbers}


def in_use_by(fs: AsyncClient) -> list[Any]:
    transport = fs._transport
    limiters = transport._limiters.values()
    found: list[Any] = [limiter for limiter in limiters if limiter._free != limiter._permits]
    if transport.held_request_permits._value != limits.CLIENT_CONNECTIONS_MAX:
        found.append(transport.held_request_permits)
    found += transport.channel.write_buffers.files
    if transport.channel.write_buffers.used_bytes:
        found.append(transport.channel.write_buffers)
    for session in transport.channel._sessions.values():
        assert session.connector is not None
        found += session.connector._acquired
    return found


async def wait_until_empty(find: Callable[[], Any]) -> None:
    end_s = time.monotonic() + 60
    pause_s = 0.0005
    while left := find():
        assert time.monotonic() < end_s, f"left behind: {left}"
        await asyncio.sleep(pause_s)
        pause_s = min(2 * pause_s, 0.1)


async def stored_leftovers(fs: AsyncClient) -> list[Any]:
    holds = [one for one in await fs.snapshots.list() if one.name.startswith(HOLD_PREFIX)]
    return [*await fs.leases.list(), *holds, *await undeleted_uploads(fs)]


async def undeleted_uploads(fs: AsyncClient) -> list[UnfinishedUpload]:
    """A deletion can overtake the cancelled request that starts the upload, which the leader then aborts in one of its
    next rounds. An upload that the client has not deleted outlasts this wait."""
    end_s = time.monotonic() + limits.PRIVATE_UPLOAD_IDLE_S / 4
    while (uploads := await fs.admin.uploads.list()) and time.monotonic() < end_s:  # noqa: ASYNC110
        await asyncio.sleep(ABANDONED_UPLOADS_ROUND_S / 4)
    return uploads


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, **NO_ELECTIONS) as cluster, cluster.client() as fs:
        for name, data in TREE.items():
            fs.write(f"/tree/{name}", data, parents=True)
        yield cluster


@pytest.mark.sample(54)
@pytest.mark.parametrize("scenario", SCENARIOS)
async def test_cancellation_at_each_suspension_point(cluster: LocalCluster, tmp_path: Path, scenario: Scenario) -> None:
    async with AsyncClient(cluster.node_urls["n1"]) as fs:
        tasks = asyncio.all_tasks()
        files = open_descriptors("/")
        for point in itertools.count(1):
            trial = Trial(fs, tmp_path / str(point), point)
            trial.local.mkdir()
            try:
                await scenario(trial)
                await wait_until_empty(lambda: [*asyncio.all_tasks() - tasks, *busy_thread_pools(), *in_use_by(fs)])
                assert open_descriptors("/") <= files
            except BaseException as error:
                error.add_note(f"cancelled at point {point}")
                raise
            shutil.rmtree(trial.local)
            if not trial.cancellation.has_cancelled:
                break
        assert point > 1, "the operation has never been suspended"
        assert await stored_leftovers(fs) == []


def test_every_public_asynchronous_operation_has_a_scenario() -> None:
    public = {*client_operations()}
    exported = [getattr(raftfs.client, name) for name in raftfs.client.__all__]
    for kind in [*exported, AsyncLease]:
        if isinstance(kind, type) and kind is not AsyncClient and kind.__name__.startswith("Async"):
            public |= {f"{kind.__name__}.{name}" for name in asynchronous_methods(kind)}
    public |= {f"backup.{name}" for name in backup.__all__ if inspect.iscoroutinefunction(getattr(backup, name))}
    assert public == COVERED
