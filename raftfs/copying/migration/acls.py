"""Reads the ACLs of the source's buckets and objects. raftfs can represent only ``private`` and ``public-read``."""

from typing import Final, NamedTuple

from raftfs.interfaces.s3.protocol import xml
from raftfs.interfaces.s3.protocol.documents import SCHEMAS

OTHER_GRANTS: Final = "raftfs supports only the ACLs private and public-read, so its other grants are left out"
BUCKET_ACL: Final = "its ACL public-read is left out: stores differ in what it allows. --skip accepts the difference"
MAY_BE_DENIED: Final = "its ACL public-read is left out: the bucket's policy may deny reading it"
_ALL_USERS_URI: Final = "http://acs.amazonaws.com/groups/global/AllUsers"


class Acl(NamedTuple):
    """``has_owner`` is False for the placeholder that stores without ACLs return."""

    has_owner: bool = False
    is_public: bool = False
    has_other_grants: bool = False


def parse_acl(body: bytes) -> Acl:
    """Raises S3Error."""
    document = xml.parse(body, "AccessControlPolicy", SCHEMAS["AccessControlPolicy"])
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
