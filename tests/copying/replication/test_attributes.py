"""A standby has exactly the file attributes of its source, regardless of what a file would inherit on the standby."""

from raftfs.copying.replication import fail_back, promote
from tests.copying.replication.standby_checker import catch_up, read_tree

PRIVATE = {"mode": "0100600", "uid": "1000", "gid": "100"}


async def test_replicated_files_inherit_no_attributes_on_the_standby(sites) -> None:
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
    assert await read_tree(target) == await read_tree(source)


async def test_failback_merges_files_with_their_exact_attributes(sites) -> None:
    old, promoted = sites
    await old.write("/f", b"common", metadata=PRIVATE)
    await catch_up(sites)
    await promote(promoted)
    await old.set_metadata("/f", dict.fromkeys(PRIVATE))
    await old.write("/f", b"late", metadata={"ctime": "5"})
    await catch_up((promoted, old), await fail_back(promoted, old))
    assert (await read_tree(promoted))["/f"][2:] == ({"ctime": "5"}, b"late")
    await catch_up((promoted, old))
    assert await read_tree(promoted) == await read_tree(old)
