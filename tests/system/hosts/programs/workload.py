"""What every host runs: a streamed write, a transaction, a lease and a watch, with a check for leftovers."""

import _socket
import os
import tempfile
import time
import uuid
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import raftfs

BLOCKS = [bytes([number]) * 100_000 for number in range(15)]
READS_UNTIL_MULTIPLEXED = 20
LEFTOVERS_S_MAX = 4  # less than the time after which an idle worker thread ends by itself

# A global client, which is never closed. A forking host inherits its connection. Without direct routing, it opens no
# socket in the background that would count as a leftover.
shared = raftfs.connect(direct=False, deadline_s=120)
shared.exists("/")


def run(_=None):
    with leaving_nothing(), raftfs.connect(deadline_s=120) as fs:
        use(fs)
    use(shared)
    return "done"


def use(fs):
    folder = f"/{uuid.uuid4()}"
    fs.mkdir(folder)
    assert fs.admin.cluster.status().members  # a namespace that is imported on first use
    with fs.watch(folder) as events, fs.lease(folder, ttl_s=120) as lease:
        fs.write(f"{folder}/streamed", iter(BLOCKS), lease=lease)
        with fs.transaction(lease=lease) as tx:
            tx.rename(f"{folder}/streamed", f"{folder}/data")
            tx.write(f"{folder}/marker", b"complete")
        assert [len(next(events).changes) for _ in range(2)] == [1, 2]
    for _ in range(READS_UNTIL_MULTIPLEXED):
        assert fs.read(f"{folder}/marker") == b"complete"
    with tempfile.TemporaryDirectory() as local:
        fs.get(f"{folder}/data", local)
        assert Path(local, "data").read_bytes() == b"".join(BLOCKS)


async def run_async():
    with leaving_nothing():
        async with raftfs.AsyncClient(deadline_s=120) as fs:
            await use_async(fs)
    return "done"


async def use_async(fs):
    folder = f"/{uuid.uuid4()}"
    await fs.mkdir(folder)
    assert (await fs.admin.cluster.status()).members
    async with fs.watch(folder) as events, fs.lease(folder, ttl_s=120) as lease:
        await fs.write(f"{folder}/streamed", iter(BLOCKS), lease=lease)
        async with fs.transaction(lease=lease) as tx:
            tx.rename(f"{folder}/streamed", f"{folder}/data")
            tx.write(f"{folder}/marker", b"complete")
        assert [len((await anext(events)).changes) for _ in range(2)] == [1, 2]
    for _ in range(READS_UNTIL_MULTIPLEXED):
        assert await fs.read(f"{folder}/marker") == b"complete"
    with tempfile.TemporaryDirectory() as local:
        await fs.get(f"{folder}/data", local)
        assert Path(local, "data").read_bytes() == b"".join(BLOCKS)


@contextmanager
def leaving_nothing():
    before = threads() | sockets()
    yield
    assert not sockets() - before, f"left behind: {sockets() - before}"
    end_s = time.monotonic() + LEFTOVERS_S_MAX
    while left := threads() - before:  # the kernel lists a thread for a moment after it was joined
        assert time.monotonic() < end_s, f"left behind: {left}"
        time.sleep(0.01)


def threads():
    return {f"thread {number}" for number in os.listdir("/proc/self/task")}


def sockets():
    """Return the open sockets, except those with a path: all hosts accept their own connections at one."""
    found = set()
    for number in os.listdir("/proc/self/fd"):
        with suppress(OSError):
            name = os.readlink(f"/proc/self/fd/{number}")
            if name.startswith("socket:"):
                with closing(_socket.socket(fileno=os.dup(int(number)))) as copy:  # gevent would unblock it
                    if copy.family != _socket.AF_UNIX or not copy.getsockname():
                        found.add(name)
    return found
