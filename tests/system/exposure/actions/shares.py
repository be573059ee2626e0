"""The commands that publish a path, or end its public access."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from typing import Self
from urllib.parse import urlsplit

from tests.system.exposure import displays
from tests.system.exposure.actions.base import Action, NoEffect
from tests.system.exposure.anonymous import compare_access
from tests.system.exposure.differences import Difference, Kind
from tests.system.exposure.episode import Episode
from tests.system.exposure.model import ROOT, Share

_LINKS_MAX = 4
"""Each one is tried after every step."""


@dataclass(frozen=True)
class CreateShare(Action):
    weight = 3
    path: str
    lists: bool

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(path, lists) for path, lists in product(episode.model.paths, (True, False)))

    def apply(self, episode: Episode) -> None:
        model = episode.model
        share = Share(self.path, self.lists, of_file=self.path in model.files)
        options = () if self.lists else ("--no-listing",)
        outcome = episode.site.command("share", "create", self.path, "--public", *options)
        if not outcome.expect(model.accepts_share(share)):
            raise NoEffect
        model.shares[self.path] = share


@dataclass(frozen=True)
class ShareRoot(CreateShare):
    weight = 0.3  # while it lasts, it hides most faults

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(ROOT, lists) for lists in (True, False))


@dataclass(frozen=True)
class CreateLink(Action):
    weight = 2
    path: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        if len(episode.links) < _LINKS_MAX:
            yield from map(cls, episode.model.paths)

    def apply(self, episode: Episode) -> None:
        link = urlsplit(episode.site.fs.shares.create(self.path)).path
        episode.links[link] = self.path
        episode.model.links[link] = Share(self.path, of_file=self.path in episode.model.files)


@dataclass(frozen=True)
class DeleteShare(Action):
    weight = 3
    path: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return map(cls, [*episode.model.paths, *sorted(episode.model.shares)])

    def apply(self, episode: Episode) -> None:
        model = episode.model
        was_public = model.is_public(self.path)
        own = {*model.acls, *model.shares, *model.policies, *(share.path for share in model.links.values())}
        outcome = episode.site.command("share", "delete", self.path)
        model.delete_shares(self.path)
        compare_access(episode)  # first, because an exposure matters more than the message

        said = outcome.output + outcome.error
        if was_public and "is not shared" in said:
            raise Difference(Kind.WRONG_SHARE_DELETE, f"the path was public: {said}")
        if model.is_public(self.path):
            if not displays.names_a_cause(outcome.error, model, self.path):
                raise Difference(Kind.WRONG_SHARE_DELETE, f"it does not name what keeps the path public: {said}")
        elif self.path in own:
            outcome.expect()


@dataclass(frozen=True)
class RevokeAcls(Action):
    path: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return map(cls, [ROOT, *episode.model.paths])

    def apply(self, episode: Episode) -> None:
        episode.site.command("share", "revoke-acls", self.path).expect()
        episode.model.end_acls(self.path)


@dataclass(frozen=True)
class SetBucket(Action):
    bucket: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(bucket, via) for bucket, via in product(episode.model.buckets, ("--public", "--private")))

    def apply(self, episode: Episode) -> None:
        """The command may make its change and still fail, if the bucket is then not as the option says."""
        model = episode.model
        outcome = episode.site.command("bucket", "set", self.bucket[1:], self.via)
        if self.via == "--private":
            model.delete_policy(self.bucket, with_acl=True)
            if not displays.has_public_access(model, self.bucket):
                outcome.expect()
        elif model.accepts_acl(self.bucket) and model.accepts_share(Share(self.bucket)):
            model.shares[self.bucket] = Share(self.bucket)
            if model.has_effective_acl(self.bucket):
                outcome.expect()
        else:
            outcome.expect(success=False)
            raise NoEffect
