"""The operations that the checker mixes. To add one, subclass ``Operation`` in one of these modules."""

from tests.system.interfaces.operations import (
    buckets,
    conditions,
    history,
    names,
    open_files,
    public_access,
    reads,
    versions,
    writes,
)
from tests.system.interfaces.operations.base import Operation

_MODULES = (writes, names, reads, conditions, history, versions, buckets, public_access, open_files)

OPERATIONS: dict[str, type[Operation]] = {
    name: found
    for module in _MODULES
    for name, found in vars(module).items()
    if isinstance(found, type) and issubclass(found, Operation) and found.interfaces
}
