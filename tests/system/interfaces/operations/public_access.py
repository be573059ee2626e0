"""S3's ``public-read``."""

from tests.system.interfaces.adapters import Interfaces
from tests.system.interfaces.adapters.http import expect_status
from tests.system.interfaces.comparison import record_etags
from tests.system.interfaces.model import Model
from tests.system.interfaces.operations.base import DataOperation, Operation, operation
from tests.system.interfaces.outcomes import expect_content


@operation
class WritePublic(DataOperation):
    interfaces = ("library", "s3")
    path: str

    def predict(self, model: Model) -> None:
        model.write(self.path, self.data)
        model.set_public(self.path, is_public=True)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].write_public(self.path, self.data)


@operation
class SetPublic(Operation):
    interfaces = ("library", "s3")
    allows_faults = False
    path: str
    flag: bool

    def is_possible(self, model: Model) -> bool:
        return self.path in model.files

    def predict(self, model: Model) -> None:
        model.set_public(self.path, is_public=self.flag)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].set_public(self.path, is_public=self.flag)
        record_etags(interfaces, self.path, model.files[self.path])


@operation
class ReadAnonymously(Operation):
    """Request every file without credentials."""

    interfaces = ("s3",)
    weight = 4

    def is_possible(self, model: Model) -> bool:
        return bool(model.published)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        for path, version in model.files.items():
            statuses = [200 if is_public else 403 for is_public in model.allowed_public_flags(path)]
            response = expect_status(interfaces.s3.get_anonymously(path), *statuses)
            if response.status == 200:
                expect_content(f"the public file {path}", response.data, version.content)
