"""A standby has exactly the file attributes of its source, regardless of what a file would inherit on the standby."""

from __future__ import annotations

from raftfs.follow import go_back, promote
from tests.follow.standby_checker import catch_up, tree

PRIVATE = {"mode": "0100600", "uid": "1000", "gid": "100"}


async def test_nothing_is_inherited_at_the_standby(sites) -> None:
    source, target = sites
    for path in ("/rewritten", "/copied", "/replaced"):
        await source.write(path, b"old", metadata=PRIVATE)
    await source.write("/plain", bytes(300_000))
    await catch_up(sites)
    await source.set_metadata("/rewritten", dict.fromkeys(PRIVATE))
    await source.write("/rewritten", b"new")
    assert (await source.copy("/plain", "/copied", replace=True)).metadata == PRIVATE
    await source.remove("/replaced")
    await source.write("/replaced", b"new")
    await catch_up(sites)
    assert await tree(target) == await tree(source)


async def test_a_failback_merges_exact_copies(sites) -> None:
    old, promoted = sites
    await old.write("/f", b"common", metadata=PRIVATE)
    await catch_up(sites)
    await promote(promoted)
    await old.set_metadata("/f", dict.fromkeys(PRIVATE))
    await old.write("/f", b"late", metadata={"ctime": "5"})
    await catch_up((promoted, old), await go_back(promoted, old))
    assert (await tree(promoted))["/f"][2:] == ({"ctime": "5"}, b"late")
    await catch_up((promoted, old))
    assert await tree(promoted) == await tree(old)
