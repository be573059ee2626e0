"""The base classes that hold the names which client methods had before they moved into namespaces.

An earlier name is a real method, and the new name is looked up through it. A subclass that overrides it, or a test that
patches it, therefore affects both names. Their types are in ``raftfs/client/earlier_names.pyi``.
"""

from collections.abc import Iterable

HIDDEN_NAMES: set[str] = set()


class EarlierNames:
    def __dir__(self) -> Iterable[str]:
        """Omit the earlier names. ``dir`` of the class still has them, because ``Mock(spec=Client)`` relies on it."""
        return [name for name in super().__dir__() if name not in HIDDEN_NAMES]


class EarlierAsyncNames(EarlierNames):
    pass


class EarlierBlockingNames(EarlierNames):
    pass
