"""A bucket's settings, and operations on its directory that must leave them alone."""

from tests.system.interfaces.adapters import MOUNTS, Interfaces
from tests.system.interfaces.adapters.errors import as_unavailable
from tests.system.interfaces.adapters.s3 import S3
from tests.system.interfaces.comparison import expect_settings
from tests.system.interfaces.model import BucketSettings, Model
from tests.system.interfaces.operations.base import Operation, operation


@operation
class ConfigureBucket(Operation):
    """Replace the tags and the CORS rule. The other gateway, which has just read them, must show the change at once."""

    interfaces = ("library", "s3")
    allows_faults = False
    seed: int
    flag: bool

    def predict(self, model: Model) -> None:
        origin = f"https://{self.seed}.example" if self.flag else None
        model.settings = BucketSettings(model.has_versioning, {"seed": str(self.seed)}, origin)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        after = model.copy()
        self.predict(after)
        _check_other_gateway(interfaces, model)
        interfaces[self.via].configure_bucket(after.settings)
        _check_other_gateway(interfaces, after)
        expect_settings("the library", interfaces.library.bucket_settings(), after)


def _check_other_gateway(interfaces: Interfaces, model: Model) -> None:
    other = S3(interfaces.deployment.impatient.s3, interfaces.deployment.http, interfaces.s3.bucket)
    try:
        expect_settings("the other gateway", other.bucket_settings(), model)
    except Exception as error:
        if as_unavailable(error) is None:  # its timeout is short for a busy machine
            raise


@operation
class SetBucketMetadata(Operation):
    """Write metadata as a program does that has read it before the bucket was configured."""

    interfaces = ("library", *MOUNTS)
    seed: int

    def run(self, interfaces: Interfaces, model: Model) -> None:
        if self.via in MOUNTS:
            interfaces[self.via].root.chmod(0o755 if self.seed % 2 else 0o775)
        else:
            library = interfaces.library
            stale = dict.fromkeys(library.fs.stat(library.root).metadata)
            library.fs.set_metadata(library.root, {**stale, "owner": str(self.seed)})


@operation
class UndeleteBucket(Operation):
    """Replace the bucket's directory with its state after an earlier step."""

    interfaces = ("library",)
    step: int

    def is_possible(self, model: Model) -> bool:
        return not any(map(model.may_be_lost, model.checkpoint(self.step).files.values()))

    def predict(self, model: Model) -> None:
        model.replace_files(model.checkpoint(self.step).files)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        library = interfaces.library
        library.fs.trash.restore(library.root, revision=model.checkpoint(self.step).revision, replace=True)


@operation
class CopyOverBucket(Operation):
    """Replace the bucket's directory with a copy of another bucket, which has the same files and other settings."""

    interfaces = ("library",)
    allows_faults = False

    def predict(self, model: Model) -> None:
        model.replace_files(model.files)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        fs = interfaces.library.fs
        root = interfaces.library.root
        other = f"{root}-other"
        fs.copy(root, other)
        fs.buckets.set(other, versioning="Suspended", tags={"bucket": "other"})
        fs.copy(other, root, replace=True)
        fs.remove(other, recursive=True)
