"""Limits on the length of lists in requests, and inputs that would cause quadratic work."""

from __future__ import annotations

import random

import pytest

from raftfs import limits
from raftfs.s3.operations import post_forms
from raftfs.webdav import properties, xml
from raftfs.webdav.conditions import IfHeader
from raftfs.webdav.errors import DavError
from raftfs.webdav.locks import Lock, Locks
from tests.webdav.conftest import Cluster, Drive

PROPFIND = '<propfind xmlns="DAV:"><prop>{}</prop></propfind>'


def test_a_list_that_is_too_long_is_refused_by_the_name_of_its_limit(cluster: Cluster, drive: Drive) -> None:
    asked = {
        "properties": PROPFIND.format('<a xmlns="x"/>' * (limits.PROPERTIES_MAX + 1)),
        "elements": PROPFIND.format("<a/>" * 60_000),
        "nested": "<a>" * 1000,
    }
    for name, body in asked.items():
        answer = drive("PROPFIND", "/", body, Depth="1")
        assert answer.status in (400, 413)
        assert name in answer.body.decode()
    answer = drive("GET", "/", If="(<urn:x>)" * (limits.IF_CONDITIONS_MAX + 1))
    assert (answer.status, b"conditions" in answer.body) == (413, True)
    body = PROPFIND.format("".join(f'<a{number} xmlns="x"/>' for number in range(limits.PROPERTIES_MAX)))
    assert drive("PROPFIND", "/", body, Depth="1").status == 207


def test_a_list_may_be_as_long_as_its_limit() -> None:
    root = xml.parse(PROPFIND.format("<a/>" * limits.PROPERTIES_MAX))
    assert len(properties.Wanted(root).names or ()) == limits.PROPERTIES_MAX
    assert len(IfHeader("(<urn:x>)" * limits.IF_CONDITIONS_MAX).lists) == limits.IF_CONDITIONS_MAX
    with pytest.raises(DavError, match="elements"):
        xml.parse("<a>" + "<b/>" * limits.XML_ELEMENTS_MAX + "</a>")


def test_of_many_locks_those_are_in_force_that_no_earlier_one_excludes() -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    chosen = random.Random(seed)
    for _ in range(300):
        found = [
            Lock("/" + "/".join(chosen.choices("ab", k=chosen.randrange(4))), chosen.random() < 0.4,
                 chosen.random() < 0.5, "", "", str(number), number)
            for number in range(chosen.randrange(12))
        ]  # fmt: skip
        wanted = [lock for place, lock in enumerate(found) if not any(lock.excludes(one) for one in found[:place])]
        assert Locks._in_force(found) == wanted


def test_many_locks_and_long_words_take_no_time_for_each_pair() -> None:
    locks = [Lock(f"/d/{number}", True, True, "", "", str(number), number) for number in range(limits.LEASES_MAX)]
    assert len(Locks._in_force(locks)) == limits.LEASES_MAX
    assert post_forms._PARAMETER.findall("a" * 10 * limits.S3_FORM_BYTES_MAX) == []
