"""Parquet data sets and Zarr arrays, and the libraries through which they reach a store. All have default settings."""

import math
from typing import Any, Final, Protocol

import icechunk
import numpy
import obstore.fsspec
import obstore.store
import pandas
import zarr
from fsspec import AbstractFileSystem
from s3fs import S3FileSystem
from zarr.abc.store import Store

from bench.run import verify
from bench.servers import Endpoint
from bench.signing import BUCKET, REGION
from raftfs.fsspec import RaftfsFileSystem

_COLUMNS: Final = 4
_ROWS_PER_KB: Final = 24  # with the dictionaries and the footer of a file of 20 KB
_PARTITIONS_PER_DAY: Final = 25


class Library:
    """Each call of a method makes a new client, so nothing that an earlier one has cached can be used."""

    root = BUCKET  # as a path of the filesystem

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint

    def filesystem(self) -> AbstractFileSystem:
        raise NotImplementedError

    def array_store(self, path: str, *, read_only: bool) -> Store:
        raise NotImplementedError

    def commit(self, store: Store) -> None:
        """Make the written array visible, unless each write has done that."""


class Raftfs(Library):
    root = f"/{BUCKET}"

    def filesystem(self) -> AbstractFileSystem:
        return RaftfsFileSystem(self.endpoint.url, skip_instance_cache=True)

    def array_store(self, path: str, *, read_only: bool) -> Store:
        options = {"endpoints": self.endpoint.url, "skip_instance_cache": True}
        return zarr.storage.FsspecStore.from_url(f"raftfs://{self.root}/{path}", options, read_only=read_only)


class S3fs(Library):
    def _options(self) -> dict[str, Any]:
        return {
            "endpoint_url": self.endpoint.url,
            "key": self.endpoint.access_key,
            "secret": self.endpoint.secret_key,
            "client_kwargs": {"region_name": REGION},
            "skip_instance_cache": True,
        }

    def filesystem(self) -> AbstractFileSystem:
        return S3FileSystem(**self._options())

    def array_store(self, path: str, *, read_only: bool) -> Store:
        return zarr.storage.FsspecStore.from_url(f"s3://{BUCKET}/{path}", self._options(), read_only=read_only)


class Obstore(Library):
    def _options(self) -> dict[str, Any]:
        config = {
            "endpoint": self.endpoint.url,
            "region": REGION,
            "access_key_id": self.endpoint.access_key,
            "secret_access_key": self.endpoint.secret_key,
        }
        return {"config": config, "client_options": {"allow_http": True}}

    def filesystem(self) -> AbstractFileSystem:
        options = self._options() | {"skip_instance_cache": True}
        return obstore.fsspec.FsspecStore("s3", **options)

    def array_store(self, path: str, *, read_only: bool) -> Store:
        bucket = obstore.store.S3Store(BUCKET, prefix=path, **self._options())
        return zarr.storage.ObjectStore(bucket, read_only=read_only)


class Icechunk(Library):
    def array_store(self, path: str, *, read_only: bool) -> Store:
        storage = icechunk.s3_storage(
            bucket=BUCKET,
            prefix=path,
            region=REGION,
            endpoint_url=self.endpoint.url,
            access_key_id=self.endpoint.access_key,
            secret_access_key=self.endpoint.secret_key,
            allow_http=True,
            force_path_style=True,
        )
        if read_only:
            return icechunk.Repository.open(storage).readonly_session("main").store
        return icechunk.Repository.create(storage).writable_session("main").store

    def commit(self, store: Store) -> None:
        assert isinstance(store, icechunk.IcechunkStore)
        store.session.commit("Write the array")


class DataSet(Protocol):
    """Random values, which the default compressors cannot shrink, in ``files`` files or chunks."""

    files: int
    name: str
    unit: str

    def randomize(self) -> None:
        """Draw new values. raftfs would not store the chunks again that an earlier round has written."""

    def supports(self, library: Library) -> bool: ...

    def write(self, library: Library, path: str) -> None: ...

    def read(self, library: Library, path: str) -> Any: ...

    def check(self, found: Any) -> None:
        """Raise VerificationError unless ``read`` has returned all that was written."""


class ParquetTable:
    """A table with two levels of partitions, and one file in each."""

    unit = "files/s"

    def __init__(self, files: int, file_kb: int) -> None:
        self.files = files
        self.name = f"Parquet, {files:,} files of {_format_size(file_kb)}"
        partitions = numpy.repeat(numpy.arange(files), file_kb * _ROWS_PER_KB)
        days, shops = numpy.divmod(partitions, _PARTITIONS_PER_DAY)
        self._frame = pandas.DataFrame({"day": days, "shop": shops})
        self.randomize()

    def randomize(self) -> None:
        random = numpy.random.default_rng()
        for number in range(_COLUMNS):
            self._frame[f"value{number}"] = random.random(len(self._frame))

    def supports(self, library: Library) -> bool:
        return not isinstance(library, Icechunk)

    def write(self, library: Library, path: str) -> None:
        location = f"{library.root}/{path}"
        self._frame.to_parquet(location, filesystem=library.filesystem(), partition_cols=["day", "shop"], index=False)

    def read(self, library: Library, path: str) -> pandas.DataFrame:
        return pandas.read_parquet(f"{library.root}/{path}", filesystem=library.filesystem())

    def check(self, found: pandas.DataFrame) -> None:
        columns = list(self._frame.columns)
        expected = self._frame.sort_values("value0").to_numpy(float)
        actual = found[columns].sort_values("value0").to_numpy(float)
        verify(numpy.array_equal(actual, expected), f"{self.name}: the table differs from the one that was written")


class ZarrArray:
    """A two-dimensional array that is a grid of ``rows`` by ``columns`` square chunks."""

    unit = "chunks/s"

    def __init__(self, rows: int, columns: int, chunk_kb: int) -> None:
        self.files = rows * columns
        self.name = f"Zarr, {self.files:,} chunks of {_format_size(chunk_kb)}"
        side = round(math.sqrt(chunk_kb * 1000 / numpy.dtype(numpy.uint32).itemsize))
        self._chunks = (side, side)
        self._shape = (rows * side, columns * side)
        self.randomize()

    def randomize(self) -> None:
        self._values = numpy.random.default_rng().integers(2**32, size=self._shape, dtype="uint32")

    def supports(self, library: Library) -> bool:
        return True

    def write(self, library: Library, path: str) -> None:
        store = library.array_store(path, read_only=False)
        array = zarr.create_array(store, shape=self._values.shape, chunks=self._chunks, dtype=self._values.dtype)
        array[:] = self._values
        library.commit(store)

    def read(self, library: Library, path: str) -> Any:
        return zarr.open_array(library.array_store(path, read_only=True), mode="r")[:]

    def check(self, found: Any) -> None:
        verify(numpy.array_equal(found, self._values), f"{self.name}: the array differs from the one that was written")


def _format_size(size_kb: int) -> str:
    return f"{size_kb} KB" if size_kb < 1000 else f"{size_kb / 1000:g} MB"
