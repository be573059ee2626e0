"""Limits on the length of lists in requests, and inputs that would cause quadratic work."""

import random

import pytest

from raftfs import limits
from raftfs.interfaces.webdav import properties, xml
from raftfs.interfaces.webdav.conditions import IF_CONDITIONS_MAX, IfHeader
from raftfs.interfaces.webdav.errors import DavError
from raftfs.interfaces.webdav.locks import ActiveDavLocks, DavLock
from raftfs.interfaces.webdav.properties import PROPERTIES_MAX
from raftfs.interfaces.webdav.xml import XML_ELEMENTS_MAX
from tests.interfaces.webdav.conftest import DavClient, DavCluster
from tests.support.seeds import choose_seed

PROPFIND = '<propfind xmlns="DAV:"><prop>{}</prop></propfind>'


def test_overlong_list_is_rejected_with_the_name_of_its_limit(cluster: DavCluster, drive: DavClient) -> None:
    bodies = {
        "properties": PROPFIND.format('<a xmlns="x"/>' * (PROPERTIES_MAX + 1)),
        "elements": PROPFIND.format("<a/>" * 60_000),
        "nested": "<a>" * 1000,
    }
    for name, body in bodies.items():
        response = drive("PROPFIND", "/", body, Depth="1")
        assert response.status in (400, 413)
        assert name in response.body.decode()
    response = drive("GET", "/", If="(<urn:x>)" * (IF_CONDITIONS_MAX + 1))
    assert (response.status, b"conditions" in response.body) == (413, True)
    body = PROPFIND.format("".join(f'<a{number} xmlns="x"/>' for number in range(PROPERTIES_MAX)))
    assert drive("PROPFIND", "/", body, Depth="1").status == 207


def test_list_exactly_at_its_limit_is_accepted() -> None:
    root = xml.parse(PROPFIND.format("<a/>" * PROPERTIES_MAX))
    assert len(properties.PropfindQuery(root).names or ()) == PROPERTIES_MAX
    assert len(IfHeader("(<urn:x>)" * IF_CONDITIONS_MAX).lists) == IF_CONDITIONS_MAX
    with pytest.raises(DavError, match="elements"):
        xml.parse("<a>" + "<b/>" * XML_ELEMENTS_MAX + "</a>")


def test_lock_is_effective_unless_an_earlier_one_conflicts_with_it() -> None:
    rng = random.Random(choose_seed())
    for _ in range(300):
        found = [
            DavLock(
                "/" + "/".join(rng.choices("ab", k=rng.randrange(4))),
                rng.random() < 0.4,
                rng.random() < 0.5,
                "",
                "",
                str(number),
                number,
            )
            for number in range(rng.randrange(12))
        ]
        expected = [
            lock for index, lock in enumerate(found) if not any(lock.conflicts_with(one) for one in found[:index])
        ]
        assert ActiveDavLocks._drop_conflicting_later_locks(found) == expected


def test_many_locks_do_not_take_quadratic_time() -> None:
    locks = [DavLock(f"/d/{number}", True, True, "", "", str(number), number) for number in range(limits.LEASES_MAX)]
    assert len(ActiveDavLocks._drop_conflicting_later_locks(locks)) == limits.LEASES_MAX
