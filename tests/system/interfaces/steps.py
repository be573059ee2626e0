"""A step of a sequence, and its forms for people and for replaying."""

from dataclasses import asdict, dataclass
from typing import Any

from tests.system.interfaces.faults import Fault
from tests.system.interfaces.operations import OPERATIONS
from tests.system.interfaces.operations.base import Operation


@dataclass(frozen=True)
class Step:
    number: int
    """Later operations refer to the state after this step by it, so shrinking does not renumber."""
    operation: Operation
    fault: Fault | None = None

    def __str__(self) -> str:
        text = f"{self.number:3} {self.operation}"
        return text if self.fault is None else f"{text} with {self.fault}"

    @property
    def name(self) -> str:
        return type(self.operation).__name__

    def to_json(self) -> dict[str, Any]:
        return {"name": self.name, **asdict(self)}

    @classmethod
    def from_json(cls, found: dict[str, Any]) -> Step:
        fault = None if found["fault"] is None else Fault(**found["fault"])
        return cls(found["number"], OPERATIONS[found["name"]](**found["operation"]), fault)
