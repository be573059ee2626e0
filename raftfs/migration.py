"""The public names for importing buckets from another S3 store. ``raftfs.copying.migration`` implements them."""

from raftfs.copying.migration import *  # noqa: F403
from raftfs.copying.migration import __all__ as __all__
