"""The settings that suspend public access, and those that must not affect it."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from typing import Self

from tests.system.exposure.actions.base import Action, NoEffect
from tests.system.exposure.deployment import CONFIDENTIAL, Outcome
from tests.system.exposure.differences import Difference, Kind
from tests.system.exposure.episode import Episode
from tests.system.exposure.model import Model, Restrictions

_BLOCKS = (
    ("ignore_public_acls",),
    ("restrict_public_buckets",),
    ("ignore_public_acls", "restrict_public_buckets"),
    ("block_public_acls", "block_public_policy"),
    ("block_public_acls",),
)


def _require_note(outcome: Outcome, model: Model, public_before: set[str]) -> None:
    activated = model.public_paths() - public_before
    if activated and not ("find" in outcome.error and "--public" in outcome.error):
        raise Difference(Kind.SILENT_ACTIVATION, f"{sorted(activated)} became public: {outcome.error!r}")


def _apply_file(episode: Episode, text: str) -> Outcome:
    file = episode.deployment.scratch / "store.toml"
    file.write_text(text)
    return episode.site.command("apply", file)


@dataclass(frozen=True)
class SetBlock(Action):
    weight = 3
    bucket: str
    settings: tuple[str, ...]
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for bucket, settings, via in product(episode.model.buckets, _BLOCKS, ("command", "apply", "s3")):
            yield cls(bucket, settings, via)
            if any(episode.model.restrictions_at(bucket)):
                yield cls(bucket, (), via)

    def apply(self, episode: Episode) -> None:
        model = episode.model
        public_before = model.public_paths()
        outcome = self._send(episode)
        outcome.expect()
        is_enforced = model.restrictions_at(self.bucket).owner_enforced
        model.restrictions[self.bucket] = Restrictions(**dict.fromkeys(self.settings, True), owner_enforced=is_enforced)
        if self.via != "s3":
            _require_note(outcome, model, public_before)

    def _send(self, episode: Episode) -> Outcome:
        if self.via == "command":
            block = ",".join(self.settings) or "none"
            return episode.site.command("bucket", "set", self.bucket[1:], "--block-public", block)
        if self.via == "apply":
            table = ", ".join(f"{name} = true" for name in self.settings)
            return _apply_file(episode, f'[[directories]]\npath = "{self.bucket}"\nblock_public = {{ {table} }}\n')
        target = f"{self.bucket}?publicAccessBlock"
        if not self.settings:
            return episode.site.s3("DELETE", target)
        names = [name.title().replace("_", "") for name in self.settings]
        body = "".join(f"<{name}>true</{name}>" for name in names)
        document = f"<PublicAccessBlockConfiguration>{body}</PublicAccessBlockConfiguration>"
        return episode.site.s3("PUT", target, document)


@dataclass(frozen=True)
class SetOwnership(Action):
    bucket: str
    is_enforced: bool

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for bucket in episode.model.buckets:
            yield cls(bucket, not episode.model.restrictions_at(bucket).owner_enforced)

    def apply(self, episode: Episode) -> None:
        model = episode.model
        public_before = model.public_paths()
        ownership = "BucketOwnerEnforced" if self.is_enforced else "ObjectWriter"
        outcome = episode.site.command("bucket", "set", self.bucket[1:], "--ownership", ownership)
        has_acl = self.bucket in model.acls or model.has_share_as_acl(self.bucket)
        if not outcome.expect(not (self.is_enforced and has_acl)):
            raise NoEffect
        model.restrictions[self.bucket] = model.restrictions_at(self.bucket)._replace(owner_enforced=self.is_enforced)
        _require_note(outcome, model, public_before)


@dataclass(frozen=True)
class IgnoreAcls(Action):
    """The cluster setting."""

    is_on: bool
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(not episode.model.ignores_acls, via) for via in ("command", "apply"))

    def apply(self, episode: Episode) -> None:
        public_before = episode.model.public_paths()
        setting = f"ignore_public_acls={int(self.is_on)}"
        if self.via == "command":
            outcome = episode.site.command("cluster", "settings", setting)
        else:
            outcome = _apply_file(episode, f"[settings]\n{setting}\n")
        outcome.expect()
        episode.model.ignores_acls = self.is_on
        _require_note(outcome, episode.model, public_before)


@dataclass(frozen=True)
class Annotate(Action):
    """Changes tags, metadata or CORS rules, and nobody's access."""

    weight = 2
    path: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        yield from (cls(bucket, "bucket") for bucket in episode.model.buckets)
        yield from (cls(file, via) for file, via in product(sorted(episode.model.files), ("tags", "metadata")))

    def apply(self, episode: Episode) -> None:
        site = episode.site
        step = str(len(episode.revisions))
        if self.via == "bucket":
            options = ("--tag", f"project={CONFIDENTIAL}", "--cors-origin", f"https://{CONFIDENTIAL}.example")
            site.command("bucket", "set", self.path[1:], *options).expect()
        elif self.via == "tags":
            tag = f"<Tag><Key>{CONFIDENTIAL}</Key><Value>{step}</Value></Tag>"
            site.s3("PUT", f"{self.path}?tagging", f"<Tagging><TagSet>{tag}</TagSet></Tagging>").expect()
        else:
            site.fs.set_metadata(self.path, {"step": step})


@dataclass(frozen=True)
class EnableVersioning(Action):
    bucket: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return map(cls, episode.model.buckets)

    def apply(self, episode: Episode) -> None:
        body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        episode.site.s3("PUT", f"{self.bucket}?versioning", body).expect()
