"""What was published, and what an anonymous client may therefore read and list (docs/design/security.md).

The model does not predict which files exist, because other checkers do that. It is told the tree after each step.
"""

from collections.abc import Iterable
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
    author: str = ""
    """The name of the token or user that it belongs to, if any."""

    @property
    def is_shown_as_acl(self) -> bool:
        return self.lists and is_bucket(self.path)

    @property
    def counts_as_acl(self) -> bool:
        return self.lists

    @property
    def counts_as_policy(self) -> bool:
        return not self.lists or self.path != bucket_of(self.path)


class Statement(NamedTuple):
    """A part of a bucket policy, which allows or denies reading the keys with a prefix, and perhaps listing them."""

    prefix: str
    lists: bool
    denies: bool = False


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
    """The files and buckets with the ACL public-read, even if it is suspended. That of a bucket allows only listing."""
    shares: dict[str, Share] = field(default_factory=dict)
    """The public shares, by path."""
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

    def accepts_policy(self, bucket: str, statements: Iterable[Statement]) -> bool:
        return all(one.denies for one in statements) or not self.restrictions_at(bucket).block_public_policy

    def accepts_share(self, share: Share) -> bool:
        restrictions = self.restrictions_at(share.path)
        if share.counts_as_acl and restrictions.block_public_acls:
            return False
        if share.counts_as_policy and restrictions.block_public_policy:
            return False
        present = self.shares.get(share.path)
        return present is None or present.lists or not share.lists  # listing is never added to a share

    def add_share(self, share: Share) -> None:
        """Repeating the request changes nothing, not even the author."""
        present = self.shares.get(share.path)
        if present is None or present.lists != share.lists:
            self.shares[share.path] = share

    # What is in effect

    def _ignores_acls_at(self, path: str) -> bool:
        return self.ignores_acls or self.restrictions_at(path).ignore_public_acls

    def has_effective_acl(self, path: str) -> bool:
        """Return True if a file or a bucket has an ACL of its own that is not suspended."""
        if self._ignores_acls_at(path):
            return False
        return path in self.acls and not self.restrictions_at(path).owner_enforced

    def has_share_as_acl(self, path: str) -> bool:
        return path in self.shares and self.shares[path].is_shown_as_acl

    def shows_public_acl(self, path: str) -> bool:
        """S3 also reports the public share of a bucket as its ACL."""
        return self.has_effective_acl(path) or (self.has_share_as_acl(path) and not self._ignores_acls_at(path))

    def is_suspended(self, share: Share, path: str) -> bool:
        """The restrictions are those of the bucket that is read, which matters for a share of the root."""
        if share.counts_as_acl and self._ignores_acls_at(path):
            return True
        return share.counts_as_policy and self.restrictions_at(path).restrict_public_buckets

    def effective_shares(self, path: str) -> list[Share]:
        shares = [one for one in self.shares.values() if is_within(path, one.path)]
        return [one for one in shares if not self.is_suspended(one, path)]

    def effective_policy(self, path: str) -> set[Statement]:
        if self.restrictions_at(path).restrict_public_buckets:
            return set()
        return {one for one in self.policies.get(bucket_of(path), ()) if not one.denies}

    def denials(self, path: str) -> set[Statement]:
        """No setting suspends them."""
        return {one for one in self.policies.get(bucket_of(path), ()) if one.denies}

    def is_denied(self, path: str) -> bool:
        """A listing is denied if it could contain a name whose listing is denied."""
        if path in self.files:
            return any(key_of(path).startswith(one.prefix) for one in self.denials(path))
        listed = prefix_of(path)
        denied = [one.prefix for one in self.denials(path) if one.lists]
        return any(listed.startswith(prefix) or prefix.startswith(listed) for prefix in denied)

    def effective_statements(self, path: str) -> list[Statement]:
        key = prefix_of(path) if path in self.directories else key_of(path)
        return [one for one in self.effective_policy(path) if key.startswith(one.prefix)]

    def is_public(self, path: str) -> bool:
        """Return True if anyone can read this file, or list this directory."""
        if self.is_denied(path):
            return False
        grants = [*self.effective_shares(path), *self.effective_statements(path)]
        if path in self.directories:
            return any(one.lists for one in grants) or self.has_effective_acl(bucket_of(path))
        return path in self.files and (bool(grants) or self.has_effective_acl(path))

    def public_paths(self) -> set[str]:
        return set(filter(self.is_public, self.paths))

    def link_reads(self, link: str, path: str) -> bool:
        return link in self.links and is_within(path, self.links[link].path)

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
        """End everything that belongs to exactly this path, except a policy whose end could publish something."""
        self.make_private(path)
        if not self.denials(path):
            self.policies.pop(path, None)
        self.links = {link: share for link, share in self.links.items() if share.path != path}

    def delete_policy(self, bucket: str, *, with_acl: bool) -> None:
        self.policies.pop(bucket, None)
        if with_acl:
            self.acls.discard(bucket)
        for share in list(self.shares.values()):
            if is_within(share.path, bucket) and (with_acl or not share.is_shown_as_acl):
                del self.shares[share.path]

    def make_bucket_private(self, bucket: str) -> None:
        """A policy stays if it only denies, or if it denies something that a share of the root would publish."""
        policy = self.policies.get(bucket, set())
        denials = self.denials(bucket)
        self.end_acls(bucket)
        self.delete_policy(bucket, with_acl=True)
        if denials and (denials == policy or ROOT in self.shares):
            self.policies[bucket] = policy

    def end_links_of(self, author: str) -> None:
        self.links = {link: share for link, share in self.links.items() if share.author != author}

    def disown_shares_of(self, author: str) -> None:
        """The next token with this name does not own them."""
        for path, share in self.shares.items():
            if share.author == author:
                self.shares[path] = share._replace(author="")

    def end_access(self, top: str) -> None:
        self.end_acls(top)
        self.shares = {path: share for path, share in self.shares.items() if not is_within(path, top)}
        self.links = {link: share for link, share in self.links.items() if not is_within(share.path, top)}

    def end_bucket(self, bucket: str) -> None:
        self.end_access(bucket)
        self.policies.pop(bucket, None)
        self.restrictions.pop(bucket, None)

    def set_tree(self, files: set[str], directories: set[str]) -> None:
        """An ACL, a share and a link end with their file or directory, and everything else with its bucket."""
        for bucket in self.buckets:
            if bucket not in directories:
                self.end_bucket(bucket)
        self.files = files
        self.directories = directories
        self.acls &= {*files, *self.buckets}
        self.shares = {path: share for path, share in self.shares.items() if self._has_object(share)}
        self.links = {link: share for link, share in self.links.items() if self._has_object(share)}

    def _has_object(self, share: Share) -> bool:
        return share.path == ROOT or share.path in (self.files if share.of_file else self.directories)
