"""The two kinds of revisions. Both come from the same counter, but one cannot stand in for the other.

- A ``StoreRevision`` is a point in time. A read at it sees the whole tree as it was then.
- A ``FileRevision`` identifies a version of a file or directory, as in ``entry.revision`` and ``if_match``. It is the
  revision at which that version was written. A rename does not change it, so the version's current path may have held
  another file at that time.

Both are plain ``int``, so programs can pass any integer. With the mypy option ``always_true = STRICT_REVISIONS``, which
raftfs itself uses, they are distinct types. Convert a ``FileRevision`` only if the version was written at that path.
"""

import re
from typing import Final, TypeAlias

REVISION_AS_TEXT: Final = re.compile(r"revision:([0-9]{1,19})")
"""A revision of the store where a text may also be a time, as after ``--at``. A bare number could be a date."""

STRICT_REVISIONS: Final = False

if not STRICT_REVISIONS:
    FileRevision: TypeAlias = int
    StoreRevision: TypeAlias = int
else:

    class FileRevision(int):  # type: ignore[no-redef, unused-ignore]
        pass

    class StoreRevision(int):  # type: ignore[no-redef, unused-ignore]
        def __add__(self, other: int, /) -> StoreRevision:
            raise NotImplementedError

        def __sub__(self, other: int, /) -> StoreRevision:
            raise NotImplementedError


if not STRICT_REVISIONS:  # without the option, mypy uses the first definition of a name, but Pyright uses the last
    FileRevision: TypeAlias = int  # type: ignore[misc, no-redef, unused-ignore]
    StoreRevision: TypeAlias = int  # type: ignore[misc, no-redef, unused-ignore]
