"""Reads the ACLs of the source's buckets and objects. raftfs can represent only ``private`` and ``public-read``."""

import json
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple

from raftfs.interfaces.s3.protocol import xml
from raftfs.interfaces.s3.protocol.documents import SCHEMAS

OTHER_GRANTS: Final = "raftfs supports only the ACLs private and public-read, so its other grants are left out"
BUCKET_ACL: Final = (
    "its ACL public-read is left out: S3 then allows only listing, but raftfs would publish every object. "
    "--skip accepts the difference"
)
MAY_BE_DENIED: Final = "its ACL public-read is left out: the bucket's policy may deny reading it"
_DOCUMENT: Final = "AccessControlPolicy"
_ALL_USERS_URI: Final = "http://acs.amazonaws.com/groups/global/AllUsers"


class Acl(NamedTuple):
    """``has_owner`` is False for the placeholder that stores without ACLs return."""

    has_owner: bool
    is_public: bool
    has_other_grants: bool


def parse_acl(body: bytes) -> Acl:
    """Raises S3Error."""
    document = xml.parse(body, _DOCUMENT, SCHEMAS[_DOCUMENT])
    owner = document.find("Owner")
    owner_id = None if owner is None else owner.stripped_text("ID")
    is_public = False
    has_other_grants = False
    for grants in document.find_all("AccessControlList"):
        for grant in grants.find_all("Grant"):
            grantee = grant.find("Grantee")
            if grantee is None or grantee.stripped_text("ID") == owner_id:
                continue
            is_everyone = grantee.stripped_text("URI") == _ALL_USERS_URI
            permission = grant.stripped_text("Permission")
            if is_everyone and permission in ("READ", "FULL_CONTROL"):
                is_public = True
            if not is_everyone or permission != "READ":
                has_other_grants = True
    return Acl(bool(owner_id), is_public, has_other_grants)


def may_deny_reads(policy: bytes) -> bool:
    """Return True unless it is certain that a bucket policy overrides no object's ACL, which a ``Deny`` can."""
    try:
        for statement in _as_list(json.loads(policy)["Statement"]):
            if statement["Effect"] == "Allow":
                continue
            patterns = _as_list(statement.get("Action", "*"))  # with NotAction, it can be any
            if any(fnmatchcase("s3:getobject", str(pattern).lower()) for pattern in patterns):
                return True
    except ValueError, KeyError, TypeError:
        return True
    return False


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]
