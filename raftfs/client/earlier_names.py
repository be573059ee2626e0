"""The base classes of ``compatibility.earlier_names``. Type checkers and editors read ``earlier_names.pyi``,
which declares their methods. It needs the types of the whole API, so only the two clients may import this module."""

from raftfs.compatibility.earlier_names import EarlierAsyncNames, EarlierBlockingNames

__all__ = ["EarlierAsyncNames", "EarlierBlockingNames"]
