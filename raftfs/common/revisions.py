"""The two kinds of revisions. Both come from the same counter, but one cannot stand in for the other.

- A ``StoreRevision`` is a point in time. A read at it sees the whole tree as it was then.
- A ``FileRevision`` identifies a version of a file or directory, as in ``entry.revision`` and ``if_match``. It is the
  revision at which that version was written. A rename does not change it, so the version's current path may have held
  another file at that time.

Both are plain ``int``. A user's ``revision=`` can be either, so a node rejects it where the two would select different
files. Code that reads a file at a ``StoreRevision`` passes it as ``at=``.
"""

import re
from typing import Final, TypeAlias

FileRevision: TypeAlias = int
StoreRevision: TypeAlias = int

REVISION_AS_TEXT: Final = re.compile(r"revision:([0-9]{1,19})")
"""A revision of the store where a text may also be a time, as after ``--at``. A bare number could be a date."""
