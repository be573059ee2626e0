"""Corrupts the packs of members, and scrubs them."""

from collections.abc import Iterable

from tests.support.three_services import FakeCluster, until


def flip_bit(three: FakeCluster, names: Iterable[str], data: bytes) -> None:
    """Flip one bit of ``data`` in the packs of these members."""
    for name in names:
        packs = (three.folder / name / "state.db-packs").iterdir()
        (pack,) = (path for path in packs if data in path.read_bytes())
        with pack.open("r+b") as file:
            file.seek(pack.read_bytes().index(data))
            file.write(bytes([data[0] ^ 1]))


async def scrub_all(three: FakeCluster) -> list:
    await three.leader.scrub.collect_member_reports(start=True)
    await until(lambda: not any(service.scrub.report().running for service in three.services.values()))
    return await three.leader.scrub.collect_member_reports()
