"""What every action provides."""

from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import ClassVar, Self

from tests.system.exposure.episode import Episode


class Action(ABC):
    weight: ClassVar[float] = 1
    """How often the action is chosen, compared with the others."""

    @classmethod
    @abstractmethod
    def candidates(cls, episode: Episode) -> Iterable[Self]:
        """Return the steps that are possible now, in an order that depends only on the earlier steps."""

    @abstractmethod
    def apply(self, episode: Episode) -> None:
        """Perform the step, and change the model as the rules say. Raises Difference, and NoEffect."""

    @property
    def variant(self) -> str:
        """The name under which the step is counted."""
        name = type(self).__name__
        via = getattr(self, "via", None)
        return f"{name}:{via}" if via else name


class NoEffect(Exception):
    """The step was rightly rejected, or found nothing to do. It is compared like any other, but not counted."""
