"""The commands that publish a path, or end its public access."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from typing import Self
from urllib.parse import urlsplit

from raftfs import errors
from tests.system.exposure import displays
from tests.system.exposure.actions.base import Action, NoEffect
from tests.system.exposure.anonymous import compare_access
from tests.system.exposure.deployment import Outcome
from tests.system.exposure.differences import Difference, Kind
from tests.system.exposure.episode import Episode
from tests.system.exposure.model import ROOT, Share

_LINKS_MAX = 4
"""Each one is tried after every step, even if it has ended. A further one takes the place of such a link."""


def _command_as(episode: Episode, author: str, *words: str) -> Outcome:
    if not author:
        return episode.site.command(*words)
    return episode.site.command(*words, RAFTFS_TOKEN=episode.credentials[author].token)


@dataclass(frozen=True)
class CreateShare(Action):
    weight = 3
    path: str
    lists: bool
    author: str = ""

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(path, lists) for path, lists in product(episode.model.paths, (True, False)))

    def apply(self, episode: Episode) -> None:
        model = episode.model
        share = Share(self.path, self.lists, of_file=self.path in model.files, author=self.author)
        options = () if self.lists else ("--no-listing",)
        outcome = _command_as(episode, self.author, "share", "create", self.path, "--public", *options)
        if not outcome.expect(model.accepts_share(share)):
            raise NoEffect
        model.add_share(share)


@dataclass(frozen=True)
class ShareAsToken(CreateShare):
    weight = 2

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for path, lists in product(episode.model.paths, (True, False)):
            yield from (cls(path, lists, one.name) for one in episode.authors_of(path) if not one.is_user)


@dataclass(frozen=True)
class ShareRoot(CreateShare):
    weight = 0.3  # while it lasts, it hides most faults

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(ROOT, lists) for lists in (True, False))


@dataclass(frozen=True)
class CreateLink(Action):
    weight = 4
    path: str
    author: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        if len(episode.model.links) >= _LINKS_MAX:
            return
        for path in episode.model.paths:
            yield cls(path, "", "root")
            yield from (cls(path, one.name, "user" if one.is_user else "token") for one in episode.authors_of(path))

    def apply(self, episode: Episode) -> None:
        model = episode.model
        if len(episode.links) >= _LINKS_MAX:
            del episode.links[next(link for link in episode.links if link not in model.links)]
        outcome = _command_as(episode, self.author, "share", "create", self.path)
        outcome.expect()
        link = urlsplit(outcome.output.strip()).path
        episode.links[link] = self.path
        model.links[link] = Share(self.path, of_file=self.path in model.files, author=self.author)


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
        own = {*model.acls, *model.shares, *(share.path for share in model.links.values())}
        own |= {bucket for bucket in model.policies if not model.denials(bucket)}
        outcome = episode.site.command("share", "delete", self.path)
        model.delete_shares(self.path)
        compare_access(episode)  # first, because an exposure matters more than the message

        said = outcome.text
        if was_public and "is not shared" in said:
            raise Difference(Kind.WRONG_SHARE_DELETE, f"the path was public: {said}")
        if model.is_public(self.path):
            if not displays.names_a_cause(outcome.error, model, self.path):
                raise Difference(Kind.WRONG_SHARE_DELETE, f"it does not name what keeps the path public: {said}")
        elif self.path in own and not (self.path in model.policies and model.effective_policy(self.path)):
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
            model.make_bucket_private(self.bucket)
            displays.require_private(model, self.bucket, outcome)
        elif model.accepts_acl(self.bucket) and model.accepts_share(Share(self.bucket)):
            model.add_share(Share(self.bucket))
            if model.shows_public_acl(self.bucket) and not model.denials(self.bucket):
                outcome.expect()
        else:
            outcome.expect(success=False)
            raise NoEffect


@dataclass(frozen=True)
class SetPrivate(Action):
    """The library's ``set_public(path, False)``, which ends only an ACL."""

    weight = 2
    path: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(path, "file" if path in episode.model.files else "directory") for path in episode.model.paths)

    def apply(self, episode: Episode) -> None:
        try:
            episode.site.fs.shares.set_public(self.path, False)
        except errors.Conflict as error:
            outcome = Outcome(False, "", str(error))
        else:
            outcome = Outcome(True, "", "")
        episode.model.acls.discard(self.path)
        displays.require_private(episode.model, self.path, outcome)
