"""The comparison of grants, checked against what they allow for each action and path."""

import itertools
from collections.abc import Sequence

import pytest

from raftfs.client.api.admin.tokens import parse_grants
from raftfs.common import permissions
from raftfs.common.permissions import GrantLike, PlainGrant
from raftfs.errors import InvalidRequest

_ROLES = ("get", "put,list", "list,below", "get,put,below", "reader", "writer,below", "admin")
_GRANTS = [PlainGrant(role, prefix) for role in _ROLES for prefix in ("/a", "/a/b")]
_LISTS = [list(pair) for pair in itertools.combinations_with_replacement(_GRANTS, 2)]


def _allowed(grants: Sequence[GrantLike]) -> set[tuple[str, str]]:
    return {
        (action, path)
        for path in ("/", "/a", "/ab", "/a/c", "/a/b", "/a/b/c")
        for action in permissions.actions_at(grants, path)
    }


def test_covering_merging_and_intersecting_agree_with_what_grants_allow() -> None:
    for first in _LISTS:
        allowed = _allowed(first)
        assert _allowed(permissions.merge(first)) == allowed
        for second in _LISTS[::4]:
            assert permissions.covers(first, second) == (_allowed(second) <= allowed)
            assert _allowed(permissions.intersect(first, second)) == allowed & _allowed(second)


def test_below_excludes_only_a_file_at_the_prefix() -> None:
    grants = parse_grants(["get,list,below:/a"])
    assert not permissions.allows(grants, "get", "/a")
    assert permissions.allows(grants, "list", "/a")
    assert permissions.allows(grants, "get", "/a/b")


def test_no_list_of_actions_amounts_to_admin() -> None:
    [grant] = parse_grants([",".join(permissions.ACTIONS) + ":/"])
    assert grant.role == "writer"
    assert not permissions.allows([grant], "admin", "/")


def test_a_role_has_one_spelling() -> None:
    parsed = parse_grants(["put,get,put:/a", "put,get,reader:/a:b"])
    assert [(one.role, one.prefix) for one in parsed] == [("get,put", "/a"), ("reader,put", "/a:b")]


@pytest.mark.parametrize("text", ["get,pot:/", "get,:/", ":/", "below:/", "admin,get:/", "GET:/", "get, put:/", "get"])
def test_invalid_grants_are_rejected(text: str) -> None:
    with pytest.raises(InvalidRequest, match="not a valid permission"):
        parse_grants([text])
