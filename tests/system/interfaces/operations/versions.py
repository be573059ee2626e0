"""S3 versioning."""

from __future__ import annotations

from tests.system.interfaces.adapters import Interfaces
from tests.system.interfaces.comparison import compare_versions
from tests.system.interfaces.model import NULL_ID, Deletion, Drafts, Model, Version
from tests.system.interfaces.operations.base import Operation, operation
from tests.system.interfaces.outcomes import expect_content


@operation
class EnableVersioning(Operation):
    interfaces = ("s3",)
    weight = 6
    allows_faults = False

    def is_possible(self, model: Model) -> bool:
        return not model.has_versioning and bool(model.files)

    def predict(self, model: Model) -> None:
        model.has_versioning = True

    def run(self, interfaces: Interfaces, model: Model) -> None:
        deployment = interfaces.deployment
        for clients in (deployment.patient, deployment.impatient):  # each gateway caches the setting
            clients.s3.put_bucket_versioning(Bucket=interfaces.s3.bucket, VersioningConfiguration={"Status": "Enabled"})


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
        version = self.version(model)
        found = interfaces.s3.read(self.path, VersionId=version.version_id)
        expect_content(f"version {version.version_id} of {self.path}", found, version.content)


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
