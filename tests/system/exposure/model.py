"""What was published, and what an anonymous client may therefore read and list (docs/design/security.md).

The model does not predict which files exist, because other checkers do that. It is told the tree after each step.
"""

from dataclasses import dataclass, field
from typing import NamedTuple

ROOT = "/"


def bucket_of(path: str) -> str:
    return "/" + path.split("/")[1]


def is_bucket(path: str) -> bool:
    return path != ROOT and path == bucket_of(path)


def key_of(path: str) -> str:
    return path[len(bucket_of(path)) + 1 :]


def prefix_of(directory: str) -> str:
    """Return the S3 prefix of a directory's entries."""
    return key_of(f"{directory}/")


def is_within(path: str, top: str) -> bool:
    return top in (ROOT, path) or path.startswith(f"{top}/")


class Share(NamedTuple):
    path: str
    lists: bool = True
    of_file: bool = False
    """The path was a file when it was shared."""

    @property
    def is_bucket_acl(self) -> bool:
        return self.lists and is_bucket(self.path)

    @property
    def counts_as_acl(self) -> bool:
        return self.lists

    @property
    def counts_as_policy(self) -> bool:
        return not self.lists or self.path != bucket_of(self.path)


class Statement(NamedTuple):
    """A part of a bucket policy, which lets anyone read the keys with a prefix."""

    prefix: str
    lists: bool


class Restrictions(NamedTuple):
    """A bucket's public access block, and its object ownership."""

    block_public_acls: bool = False
    ignore_public_acls: bool = False
    block_public_policy: bool = False
    restrict_public_buckets: bool = False
    owner_enforced: bool = False


@dataclass
class Model:
    files: set[str] = field(default_factory=set)
    directories: set[str] = field(default_factory=set)

    acls: set[str] = field(default_factory=set)
    """The files with the ACL public-read, even if it is suspended."""
    shares: dict[str, Share] = field(default_factory=dict)
    """The public shares, by path. A bucket's ACL is one of them."""
    policies: dict[str, set[Statement]] = field(default_factory=dict)
    links: dict[str, Share] = field(default_factory=dict)
    """The share links that have not ended, by the path of their URL."""

    restrictions: dict[str, Restrictions] = field(default_factory=dict)
    ignores_acls: bool = False
    """The cluster setting ``ignore_public_acls``."""

    @property
    def buckets(self) -> list[str]:
        return sorted(filter(is_bucket, self.directories))

    @property
    def paths(self) -> list[str]:
        return sorted(self.files | self.directories)

    def restrictions_at(self, path: str) -> Restrictions:
        return self.restrictions.get(bucket_of(path), Restrictions())

    # What a bucket rejects

    def accepts_acl(self, path: str) -> bool:
        restrictions = self.restrictions_at(path)
        return not restrictions.block_public_acls and not restrictions.owner_enforced

    def accepts_policy(self, bucket: str) -> bool:
        return not self.restrictions_at(bucket).block_public_policy

    def accepts_share(self, share: Share) -> bool:
        restrictions = self.restrictions_at(share.path)
        if share.counts_as_acl and restrictions.block_public_acls:
            return False
        if share.counts_as_policy and restrictions.block_public_policy:
            return False
        present = self.shares.get(share.path)
        return present is None or present.lists or not share.lists  # listing is never added to a share

    # What is in effect

    def _ignores_acls_at(self, path: str) -> bool:
        return self.ignores_acls or self.restrictions_at(path).ignore_public_acls

    def has_effective_acl(self, path: str) -> bool:
        """Return True if a file or a bucket has an ACL of its own that is not suspended."""
        if self._ignores_acls_at(path):
            return False
        if is_bucket(path):
            return path in self.shares and self.shares[path].is_bucket_acl
        return path in self.acls and not self.restrictions_at(path).owner_enforced

    def is_suspended(self, share: Share, path: str) -> bool:
        """The restrictions are those of the bucket that is read, which matters for a share of the root."""
        if share.counts_as_acl and self._ignores_acls_at(path):
            return True
        return share.counts_as_policy and self.restrictions_at(path).restrict_public_buckets

    def covers(self, share: Share, path: str) -> bool:
        if share.of_file and share.path in self.directories:
            return False
        return is_within(path, share.path)

    def effective_shares(self, path: str) -> list[Share]:
        return [one for one in self.shares.values() if self.covers(one, path) and not self.is_suspended(one, path)]

    def effective_policy(self, path: str) -> set[Statement]:
        if self.restrictions_at(path).restrict_public_buckets:
            return set()
        return self.policies.get(bucket_of(path), set())

    def effective_statements(self, path: str) -> list[Statement]:
        key = prefix_of(path) if path in self.directories else key_of(path)
        return [one for one in self.effective_policy(path) if key.startswith(one.prefix)]

    def is_public(self, path: str) -> bool:
        """Return True if anyone can read this file, or list this directory."""
        grants = [*self.effective_shares(path), *self.effective_statements(path)]
        if path in self.directories:
            return any(one.lists for one in grants)
        return path in self.files and (bool(grants) or self.has_effective_acl(path))

    def public_paths(self) -> set[str]:
        return set(filter(self.is_public, self.paths))

    def link_reads(self, link: str, path: str) -> bool:
        return link in self.links and self.covers(self.links[link], path)

    # What ends access

    def end_acls(self, top: str) -> None:
        self.acls = {path for path in self.acls if not is_within(path, top)}

    def make_private(self, path: str) -> None:
        """Apply the ACL private to a file or a bucket."""
        self.acls.discard(path)
        self.shares.pop(path, None)

    def upload_as_private(self, path: str) -> None:
        """Unlike PutObjectAcl, an upload has to end only a share that is in effect as an ACL."""
        share = self.shares.get(path)
        if share is not None and share.counts_as_acl and not self.is_suspended(share, path):
            del self.shares[path]

    def delete_shares(self, path: str) -> None:
        """End everything that belongs to exactly this path."""
        self.make_private(path)
        self.policies.pop(path, None)
        self.links = {link: share for link, share in self.links.items() if share.path != path}

    def delete_policy(self, bucket: str, *, with_acl: bool) -> None:
        self.policies.pop(bucket, None)
        for share in list(self.shares.values()):
            if is_within(share.path, bucket) and (with_acl or not share.is_bucket_acl):
                del self.shares[share.path]

    def end_bucket(self, bucket: str) -> None:
        self.end_acls(bucket)
        self.delete_policy(bucket, with_acl=True)
        self.links = {link: share for link, share in self.links.items() if not is_within(share.path, bucket)}
        self.restrictions.pop(bucket, None)

    def set_tree(self, files: set[str], directories: set[str]) -> None:
        """An ACL ends with its file, and everything else with its bucket."""
        for bucket in self.buckets:
            if bucket not in directories:
                self.end_bucket(bucket)
        self.acls &= files
        self.files = files
        self.directories = directories
