"""An ``fsspec`` filesystem for raftfs, through which pandas, pyarrow, zarr, xarray, dask and others open files.

An entry point registers ``raftfs://``, so programs need not import this package. Nothing in raftfs imports it, because
fsspec is optional (``pip install raftfs[fsspec]``). Start reading at ``filesystem``.

Must never happen: a cache returns a stale result, a directory looks empty because no server was reachable, or a
partially written file becomes visible.
"""

from raftfs.fsspec.files import RaftfsFile
from raftfs.fsspec.filesystem import RaftfsFileSystem

__all__ = ["RaftfsFile", "RaftfsFileSystem"]
