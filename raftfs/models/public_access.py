"""Whether a path can be read without a token, and why."""

import shlex
from collections.abc import Iterable, Sequence
from typing import Literal

from raftfs.common.buckets import is_bucket_path
from raftfs.common.revisions import StoreRevision
from raftfs.models.base import _Response
from raftfs.models.files import Entry


class PublicSource(_Response):
    """A public share, a bucket policy or an ACL ``public-read`` that gives access without a token.

    - ``path``: where it was set.
    - ``name``: the name by which it can be revoked as a share; null for the ACL of a single version, and for
      that of a bucket, which allows only listing.
    - ``covers``: "entry" if anyone can read the file or list the directory that was asked about, and "contents" if it
      only gives access to something below that directory.
    - ``listing``: true if it reveals the names in directories.
    - ``is_suspended``: it has no effect for now, because of the bucket's public access block or object ownership, a
      setting of the cluster, or a ``Deny`` in the bucket's policy.
    - ``is_denied``: only such a ``Deny`` suspends it.
    """

    type: Literal["share", "policy", "acl"]
    path: str
    name: str | None = None
    covers: Literal["entry", "contents"] = "entry"
    listing: bool = False
    is_suspended: bool = False
    is_denied: bool = False

    @property
    def is_acl_of_bucket(self) -> bool:
        return self.name is None and self.listing

    @property
    def is_acl_of_object(self) -> bool:
        """Before data format 6, such an ACL was a share, and so has a name."""
        if self.type != "acl" or self.is_acl_of_bucket:
            return False
        return self.name is None or not is_bucket_path(self.path)

    def describe(self) -> str:
        if self.type == "policy":
            return f"the bucket policy of {self.path}"
        if self.is_acl_of_object or self.is_acl_of_bucket:
            return f"the ACL public-read of {self.path}"
        return f"the public share of {self.path}"

    def ending_command(self, top: str) -> str:
        """Return the command that ends it. For an ACL of a file, that also ends the others below ``top``."""
        if self.is_acl_of_bucket:
            return f"raftfs share delete {shlex.quote(self.path)}"
        if self.name is None:
            return f"raftfs share revoke-acls {shlex.quote(top)}"
        return f"raftfs share delete {self.name}"


class PublicAccess(_Response):
    """What makes a path, or something below it, public. ``sources`` has every such share and policy, but at most one
    ACL of the files below the path. ``is_complete`` is false if such an ACL may be in effect although none is listed,
    because not all files were searched."""

    path: str
    sources: list[PublicSource]
    is_complete: bool

    @property
    def in_effect(self) -> list[PublicSource]:
        return in_effect(self.sources)


class PublicEntry(Entry):
    """A file or directory, with what makes it public. All of its ``public_sources`` may be suspended."""

    public_sources: list[PublicSource]


class PublicEntryList(_Response):
    """One page of the public entries below a directory. To get the next page, pass ``next`` as the ``cursor``."""

    entries: list[PublicEntry]
    next: str | None
    revision: StoreRevision


def describe_remaining(path: str, sources: Sequence[PublicSource]) -> str:
    """Return the message for a request to make a path private that has left these sources in effect."""
    first = sources[0]
    others = f" and {len(sources) - 1} more" if len(sources) > 1 else ""
    subject = f"{path} is" if first.covers == "entry" else f"files in {path} are"
    return f"{subject} still public through {first.describe()}{others}: end that with `{first.ending_command(path)}`"


def in_effect(sources: Iterable[PublicSource]) -> list[PublicSource]:
    return [source for source in sources if not source.is_suspended]
