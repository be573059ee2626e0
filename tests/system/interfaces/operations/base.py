"""The base class of all operations."""

import random
from dataclasses import dataclass
from typing import ClassVar

from tests.system.interfaces.adapters import MOUNTS, Interfaces
from tests.system.interfaces.model import Model

operation = dataclass(frozen=True, kw_only=True)


@operation
class Operation:
    """A subclass declares its arguments as fields, whose names select their random values (``generation.py``)."""

    interfaces: ClassVar[tuple[str, ...]] = ()
    """The values of ``via``."""
    weight: ClassVar[int] = 1
    """How often each of its interfaces occurs in a round of all operations."""
    is_atomic: ClassVar[bool] = True
    """If not, a failure may leave some of its paths changed."""
    allows_faults: ClassVar[bool] = True
    is_predictable: ClassVar[bool] = True
    """If not, ``run`` checks the resulting state, and the episode ends."""

    via: str

    def is_possible(self, model: Model) -> bool:
        """Return whether the operation applies to this state. If not, it is skipped."""
        return True

    def predict(self, model: Model) -> None:
        """Change the model as a success changes the store."""

    def run(self, interfaces: Interfaces, model: Model) -> None:
        """Run the operation, and raise Difference for a wrong response. ``model`` is the state before it. The parent
        directories of all files that it is predicted to write exist."""
        raise NotImplementedError

    def predict_write(self, model: Model, path: str, content: bytes) -> None:
        if self.via in MOUNTS:  # which may save at any time between ``open`` and ``close``
            model.allow_drafts(path)
        model.write(path, content)


@operation
class DataOperation(Operation):
    """An operation that has new bytes to write."""

    size: int
    seed: int

    @property
    def data(self) -> bytes:
        return random.Random(self.seed).randbytes(self.size)


def offset_in(content: bytes, position: int) -> int:
    """Turn a random number into the offset of a byte of ``content``, or 0 if it is empty."""
    return position % max(len(content), 1)


def patched(content: bytes, offset: int, data: bytes) -> bytes:
    return content[:offset] + data + content[offset + len(data) :]
