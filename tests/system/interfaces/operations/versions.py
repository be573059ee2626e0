"""S3 versioning."""

import time

from raftfs import Client
from raftfs.errors import NotFound
from tests.support.clusters import wait_until
from tests.system.interfaces.adapters import MOUNTS, Interfaces
from tests.system.interfaces.comparison import compare_versions, record_etags
from tests.system.interfaces.model import NULL_ID, PATHS, Deletion, Drafts, Model, Version
from tests.system.interfaces.operations.base import DataOperation, Operation, operation
from tests.system.interfaces.outcomes import Difference, expect_content

_BACKGROUND_SAVE_S = 5.0  # docs/design/mount.md


@operation
class EnableVersioning(Operation):
    interfaces = ("s3",)
    weight = 3
    allows_faults = False

    def is_possible(self, model: Model) -> bool:
        return not model.has_versioning and bool(model.files)

    def predict(self, model: Model) -> None:
        model.enable_versioning()

    def run(self, interfaces: Interfaces, model: Model) -> None:
        s3 = interfaces.s3
        s3.client.put_bucket_versioning(Bucket=s3.bucket, VersioningConfiguration={"Status": "Enabled"})


@operation
class EnableVersioningAndWrite(EnableVersioning, DataOperation):
    """A gateway that has just used the bucket must return a version ID for the next write."""

    interfaces = ("library",)
    path: str

    def predict(self, model: Model) -> None:
        model.enable_versioning()
        model.write(self.path, self.data)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        s3 = interfaces.s3
        s3.read(self.path)
        interfaces.library.fs.buckets.set(s3.bucket, versioning="Enabled")
        version_id = s3.client.put_object(Bucket=s3.bucket, Key=self.path, Body=self.data).get("VersionId", NULL_ID)
        if version_id == NULL_ID:
            raise Difference("wrong versions", f"the write of {self.path} returned no version ID")
        expect_content(f"version {version_id} of {self.path}", s3.read(self.path, VersionId=version_id), self.data)


@operation
class ListVersions(Operation):
    interfaces = ("s3",)
    weight = 2
    page_size: int

    def is_possible(self, model: Model) -> bool:
        return model.has_versioning

    def run(self, interfaces: Interfaces, model: Model) -> None:
        compare_versions(interfaces.s3.list_versions(self.page_size), model, check_order=True)


@operation
class VersionOperation(Operation):
    """An operation on one of the listed versions of a path."""

    path: str
    position: int

    def is_possible(self, model: Model) -> bool:
        return model.has_versioning and bool(model.listed_versions(self.path))

    def version(self, model: Model) -> Version:
        versions = model.listed_versions(self.path)
        return versions[self.position % len(versions)]


@operation
class ReadVersion(VersionOperation):
    interfaces = ("s3",)
    weight = 3

    def run(self, interfaces: Interfaces, model: Model) -> None:
        _check_version(interfaces, model, self.path, self.version(model))


def _check_version(interfaces: Interfaces, model: Model, path: str, version: Version) -> None:
    what = f"version {version.version_id} of {path}"
    expect_content(what, interfaces.s3.read(path, VersionId=version.version_id), version.content)
    if version in model.tags and (tags := interfaces.s3.tags(path, version.version_id)) != model.tags[version]:
        raise Difference("wrong tags", f"{what} has {tags}, expected {model.tags[version]}")


@operation
class TagVersion(VersionOperation):
    interfaces = ("s3",)
    weight = 2
    allows_faults = False
    seed: int

    def predict(self, model: Model) -> None:
        model.tags[self.version(model)] = {"seed": str(self.seed)}

    def run(self, interfaces: Interfaces, model: Model) -> None:
        version = self.version(model)
        after = model.copy()
        self.predict(after)
        interfaces.s3.set_tags(self.path, version.version_id, after.tags[version])
        if version is model.files.get(self.path):
            record_etags(interfaces, self.path, version)
        for each in model.listed_versions(self.path):
            if each in after.tags:
                _check_version(interfaces, after, self.path, each)


@operation
class PruneHistory(Operation):
    """Let the cluster prune its whole history. The bucket's history policy must keep every version."""

    interfaces = ("library",)
    allows_faults = False

    def is_possible(self, model: Model) -> bool:
        return model.has_versioning and any(model.listed_versions(path)[1:] for path in PATHS)

    def predict(self, model: Model) -> None:
        model.prune()

    def run(self, interfaces: Interfaces, model: Model) -> None:
        fs = interfaces.library.fs
        probe = f"{interfaces.library.root}.probe"  # outside the bucket, and newer than all its versions
        fs.write(probe, b"")
        fs.remove(probe)
        age_s = fs.admin.cluster.settings().history_age_s
        fs.admin.cluster.set_settings({"history_age_s": 0})
        try:
            wait_until("the history is pruned", lambda: not _has_history(fs, probe))
        finally:
            fs.admin.cluster.set_settings({"history_age_s": age_s})
        for path in PATHS:
            for version in model.listed_versions(path):
                _check_version(interfaces, model, path, version)


def _has_history(fs: Client, path: str) -> bool:
    try:
        return bool(fs.history.list(path).versions)
    except NotFound:
        return False


@operation
class OverwriteOnce(DataOperation):
    """``open`` with ``O_TRUNC``, ``write`` and ``close`` make one version, unless a background save comes between."""

    interfaces = MOUNTS
    allows_faults = False
    path: str

    def is_possible(self, model: Model) -> bool:
        return self.path in model.files and self.size > 0

    def predict(self, model: Model) -> None:
        self.predict_write(model, self.path, self.data)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        library = interfaces.library
        before = library.fs.revision()
        started = time.monotonic()
        interfaces[self.via].write(self.path, self.data)
        is_slow = time.monotonic() - started >= _BACKGROUND_SAVE_S
        history = library.fs.history.list(library.absolute(self.path)).versions
        sizes = {past.contents_revision: past.size for past in history if past.contents_revision > before}
        if len(sizes) != 1 and not is_slow:
            raise Difference("wrong versions", f"one overwrite of {self.path} made these revisions and sizes: {sizes}")


@operation
class CopyVersion(VersionOperation):
    interfaces = ("s3",)
    weight = 2
    target: str

    def predict(self, model: Model) -> None:
        model.write(self.target, self.version(model).content)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces.s3.copy(self.path, self.target, self.version(model).version_id)


@operation
class DeleteVersion(VersionOperation):
    interfaces = ("s3",)
    weight = 2

    def is_possible(self, model: Model) -> bool:
        if not super().is_possible(model):
            return False
        after = model.copy()
        self.predict(after)
        return Drafts() not in after.histories[self.path][:1]  # or an unpredicted version could become current

    def predict(self, model: Model) -> None:
        model.forget(self.path, self.version(model).version_id)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces.s3.remove(self.path, VersionId=self.version(model).version_id)


@operation
class DeleteNullVersion(DeleteVersion):
    """Delete the version from before versioning was enabled, which has newer ones."""

    weight = 1

    def is_possible(self, model: Model) -> bool:
        has_null = any(version.version_id == NULL_ID for version in model.listed_versions(self.path)[1:])
        return has_null and super().is_possible(model)

    def version(self, model: Model) -> Version:
        return next(version for version in model.listed_versions(self.path) if version.version_id == NULL_ID)


@operation
class DeleteMarker(Operation):
    """Delete the marker that hides a file."""

    interfaces = ("s3",)
    path: str

    def is_possible(self, model: Model) -> bool:
        match model.histories[self.path]:
            case (Deletion(has_marker=True), Version() as hidden, *_):
                return not model.may_be_lost(hidden)
        return False

    def predict(self, model: Model) -> None:
        model.histories[self.path] = model.histories[self.path][1:]

    def run(self, interfaces: Interfaces, model: Model) -> None:
        marker = next(entry for entry in interfaces.s3.list_versions() if entry.key == self.path and entry.is_latest)
        interfaces.s3.remove(self.path, VersionId=marker.version_id)
