"""Whether a path can be read without a token, and why."""

import shlex
from collections.abc import Iterable
from typing import Literal

from raftfs.common.buckets import is_bucket_path
from raftfs.common.revisions import StoreRevision
from raftfs.models.base import _Response
from raftfs.models.files import Entry


class PublicSource(_Response):
    """A public share, a bucket policy or an ACL ``public-read`` that gives access without a token.

    - ``path``: where it was set.
    - ``name``: the name by which it can be revoked as a share; null for the ACL of a single version.
    - ``covers``: "entry" if anyone can read the file or list the directory that was asked about, and "contents" if it
      only gives access to something below that directory.
    - ``listing``: true if it reveals the names in directories.
    - ``is_suspended``: it has no effect for now, because of the bucket's public access block or object ownership, or a
      setting of the cluster.
    """

    type: Literal["share", "policy", "acl"]
    path: str
    name: str | None = None
    covers: Literal["entry", "contents"] = "entry"
    listing: bool = False
    is_suspended: bool = False

    @property
    def is_acl_of_object(self) -> bool:
        """Before data format 6, such an ACL was a share, and so has a name."""
        return self.type == "acl" and (self.name is None or not is_bucket_path(self.path))

    def describe(self) -> str:
        if self.type == "policy":
            return f"the bucket policy of {self.path}"
        return f"the {'ACL public-read' if self.is_acl_of_object else 'public share'} of {self.path}"

    def ending_command(self, top: str) -> str:
        """Return the command that ends it. For an ACL of a file, that also ends the others below ``top``."""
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


def in_effect(sources: Iterable[PublicSource]) -> list[PublicSource]:
    return [source for source in sources if not source.is_suspended]
