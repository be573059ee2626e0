"""Names that only have a hint do not exist for type checkers, and ``transact`` keeps the type of a result."""

from typing import assert_type

from raftfs import AsyncClient, AsyncReadingTransaction, Client


def blocking(fs: Client) -> None:
    assert_type(fs.transact(lambda tx: tx.read_text("/a")), str)
    fs.delete("/a")  # rejected
    fs.move("/a", "/b")  # rejected
    fs.listdir("/a")  # rejected
    fs.makedirs("/a")  # rejected
    fs.rmtree("/a")  # rejected
    fs.upload("a", "/a")  # rejected
    fs.download("/a", "a")  # rejected
    fs.lock("job")  # rejected
    fs.lease("job", ttl=5)  # rejected
    fs.lease("job").acquire()  # rejected
    fs.transaction().write("/a", b"")  # rejected
    print(fs.stat("/a").mtime)  # rejected
    with fs.transaction() as tx:
        tx.read("/a")  # rejected
        tx.delete("/a")  # rejected


async def asynchronous(fs: AsyncClient) -> None:
    async def take(tx: AsyncReadingTransaction) -> bytes:
        tx.write("/b", tx.read("/a"))  # rejected
        return await tx.read("/a")

    assert_type(await fs.transact(take), bytes)
    await fs.delete("/a")  # rejected
    await fs.lease("job").acquire()  # rejected
