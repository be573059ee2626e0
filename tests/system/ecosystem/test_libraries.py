"""Popular data libraries reading and writing through raftfs://, against a real cluster. The libraries are large, so
they have their own environment: ``scripts/deep.sh data``."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import fsspec
import numpy
import pandas
import pytest

from raftfs import Client, errors
from tests.docs.conftest import code_blocks
from tests.support.repository import ROOT

FRAME = pandas.DataFrame({"region": ["north", "south", "north"], "sales": [12, 7, 5], "price": [1.5, 2.5, 0.25]})


@pytest.fixture(autouse=True)
def store(raftfs_client: Client) -> Client:
    """Point ``raftfs:///`` at an empty store."""
    return raftfs_client


@pytest.mark.parametrize("path", ["/q3.csv", "/q3.csv.gz"])
def test_failing_to_csv_keeps_the_stored_file(store: Client, path: str) -> None:
    entry = store.write(path, b"good")
    with pytest.raises(UnicodeEncodeError):
        FRAME.assign(region="süd").to_csv(f"raftfs://{path}", encoding="ascii")
    assert store.stat(path) == entry


def test_pandas_round_trips_csv_and_parquet(store: Client) -> None:
    FRAME.to_csv("raftfs:///reports/q3.csv", index=False)
    assert pandas.read_csv("raftfs:///reports/q3.csv").equals(FRAME)
    FRAME.to_csv("raftfs:///reports/q3.csv", index=False, header=False, mode="a")
    assert len(pandas.read_csv("raftfs:///reports/q3.csv")) == 6
    FRAME.to_csv("raftfs:///reports/q3.csv.gz", index=False)
    assert pandas.read_csv("raftfs:///reports/q3.csv.gz").equals(FRAME)
    FRAME.to_parquet("raftfs:///reports/q3.parquet")
    assert pandas.read_parquet("raftfs:///reports/q3.parquet", columns=["sales"]).equals(FRAME[["sales"]])
    host = store.options.endpoints[0].removeprefix("http://")
    assert pandas.read_csv(f"raftfs://{host}/reports/q3.csv.gz").equals(FRAME)
    with pytest.raises(FileNotFoundError):
        pandas.read_csv("raftfs:///reports/q4.csv")


def test_pyarrow_round_trips_parquet_files_and_partitioned_datasets() -> None:
    import pyarrow
    from pyarrow import dataset, parquet

    fs = fsspec.filesystem("raftfs")
    table = pyarrow.Table.from_pandas(FRAME)
    parquet.write_table(table, "/arrow/one.parquet", filesystem=fs)
    assert parquet.read_table("/arrow/one.parquet", filesystem=fs).equals(table)
    dataset.write_dataset(table, "/arrow/parts", format="parquet", partitioning=["region"], filesystem=fs)
    found = dataset.dataset("/arrow/parts", format="parquet", partitioning=["region"], filesystem=fs)
    assert found.to_table(filter=dataset.field("region") == "north")["sales"].to_pylist() == [12, 5]


def test_zarr_round_trips_a_chunked_array() -> None:
    import zarr

    data = numpy.arange(1_000_000, dtype="int32").reshape(1000, 1000)
    group = zarr.open_group("raftfs:///grid.zarr", mode="w")
    group.create_array("heights", data=data, chunks=(250, 250))
    again = zarr.open_group("raftfs:///grid.zarr", mode="r")
    assert numpy.array_equal(again["heights"][300:600, 10:20], data[300:600, 10:20])
    assert list(again.array_keys()) == ["heights"]


def test_xarray_round_trips_a_zarr_dataset() -> None:
    import xarray

    weather = xarray.Dataset(
        {"rain": (("day", "place"), numpy.arange(12.0).reshape(4, 3))}, coords={"place": [10, 20, 30]}
    )
    weather.to_zarr("raftfs:///weather.zarr", consolidated=False)
    again = xarray.open_zarr("raftfs:///weather.zarr", consolidated=False)
    xarray.testing.assert_identical(again.load(), weather)


def test_dask_reads_partitions_with_thread_and_process_schedulers() -> None:
    import dask
    from dask import dataframe

    with dask.config.set(scheduler="threads"):
        frame = dataframe.from_pandas(pandas.concat([FRAME] * 100, ignore_index=True), npartitions=4)
        frame.to_parquet("raftfs:///dask/sales")
        frame.to_csv("raftfs:///dask/csv/part-*.csv", index=False)
        assert dataframe.read_parquet("raftfs:///dask/sales")["sales"].sum().compute() == 2400
        assert dataframe.read_csv("raftfs:///dask/csv/part-*.csv")["sales"].sum().compute() == 2400
    with dask.config.set(scheduler="processes", num_workers=2):
        assert dataframe.read_parquet("raftfs:///dask/sales")["sales"].sum().compute() == 2400


def test_duckdb_exports_and_queries_parquet_and_csv() -> None:
    import duckdb

    with duckdb.connect() as db:
        db.register_filesystem(fsspec.filesystem("raftfs"))
        db.sql("create table sales as select * from (values ('north', 12), ('south', 7)) as t(region, sales)")
        db.sql("copy sales to 'raftfs:///duck/sales.parquet' (format parquet)")
        db.sql("copy sales to 'raftfs:///duck/sales.csv' (header)")
        for name in ("sales.parquet", "sales.csv", "*.parquet"):
            assert db.sql(f"select sum(sales) from 'raftfs:///duck/{name}'").fetchall() == [(19,)], name


def test_universal_pathlib_reads_writes_renames_and_deletes_files() -> None:
    from upath import UPath

    top = UPath("raftfs:///notes")
    (top / "a").mkdir(parents=True)
    (top / "a" / "one.txt").write_text("one")
    (top / "two.txt").write_bytes(b"two")
    assert (top / "a" / "one.txt").read_text() == "one"
    assert sorted(map(str, top.iterdir())) == ["raftfs:///notes/a", "raftfs:///notes/two.txt"]
    assert [path.name for path in top.glob("**/one.*")] == ["one.txt"]
    assert (top / "two.txt").stat().st_size == 3
    assert (top / "two.txt").stat().st_mtime == fsspec.filesystem("raftfs").modified("/notes/two.txt").timestamp()
    assert (top / "two.txt").exists()
    (top / "two.txt").rename(top / "a" / "three.txt")
    assert [path.name for path in sorted((top / "a").iterdir(), key=str)] == ["one.txt", "three.txt"]
    (top / "a" / "three.txt").unlink()
    assert not (top / "a" / "three.txt").exists()
    for name in ("a?b", "a b", "d [1]/f"):
        (top / name).write_text(name)
    (top / "a?b").unlink()
    (top / "a?b").unlink(missing_ok=True)
    assert (top / "a b").read_text() == "a b"
    assert [path.name for path in (top / "d [1]").glob("*")] == ["f"]


def test_universal_pathlib_does_not_move_a_file_to_another_url_of_itself(store: Client) -> None:
    from upath import UPath

    store.write("/only-copy", b"data")
    alias = UPath("raftfs:///only-copy", endpoints=list(store.options.endpoints))
    with pytest.raises(OSError, match="itself"):
        UPath("raftfs:///only-copy").move(alias)
    assert store.read("/only-copy") == b"data"


def test_universal_pathlib_replaces_as_pathlib_does(store: Client) -> None:
    from upath import UPath

    top = UPath("raftfs:///notes")
    for name in ("new*", "old", "full/f", "other/g"):
        (top / name).write_text(name)
    (top / "empty").mkdir()
    assert (top / "new*").replace(top / "old") == top / "old"
    assert (top / "old").replace("/notes/full/../old").read_text() == "new*"
    with pytest.raises(FileNotFoundError):
        (top / "new*").replace(top / "old")
    for source, target in (("old", "full"), ("old", "empty"), ("other", "full"), ("other", "old")):
        with pytest.raises(OSError):
            (top / source).replace(top / target)
    (top / "other").replace(top / "empty")
    with top.fs.transaction:
        (top / "pending").write_text("pending")
        (top / "pending").replace(top / "old")
        assert (top / "old").read_text() == "new*"
    assert top.fs.find("/") == ["/notes/empty/g", "/notes/full/f", "/notes/old"]
    assert store.read("/notes/old") == b"pending"


def test_universal_pathlib_applies_or_rejects_options(store: Client, tmp_path: Path) -> None:
    from upath import UPath

    top = UPath("raftfs:///notes")
    (top / "d").mkdir(0o700, parents=True)
    file = top / "f"
    with top.fs.transaction:
        file.touch(0o600)
        file.touch()
    assert [int(entry.metadata["mode"], 8) for entry in store.list("/notes")] == [0o40700, 0o100600]
    with pytest.raises(FileExistsError):
        file.touch(exist_ok=False)
    local = UPath(f"file://{tmp_path}/local")
    local.write_text("local")
    for call, target in ((file.copy, "g"), (file.move, "g"), (file.move_into, "d"), (local.copy, "g")):
        with pytest.raises(TypeError, match="if_match"):
            call(top / target, if_match=0)
    file.move_into(top / "d")
    (top / "other/d").mkdir(parents=True)
    with pytest.raises(errors.DirectoryNotEmpty):
        (top / "other/d").rename(top)
    (top / "other/d").rmdir(recursive=False)
    assert top.fs.find("/notes", withdirs=True) == ["/notes", "/notes/d", "/notes/d/f", "/notes/other"]


def test_universal_pathlib_stays_in_the_cluster_of_its_url(
    store: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from upath import UPath

    (tmp_path / "connections.toml").write_text(
        f'[connections.prod]\nendpoints = ["{store.options.endpoints[0]}"]\n'
        '[connections.other]\nendpoints = ["http://127.0.0.1:1"]\n'
    )
    monkeypatch.setenv("RAFTFS_CONFIG_DIR", str(tmp_path))
    monkeypatch.setenv("RAFTFS_ENDPOINTS", "http://127.0.0.1:1")
    # A new process, in which fsspec has not loaded the filesystem class yet.
    program = "from upath import UPath; UPath('raftfs://prod/d/a').write_text('a')"
    subprocess.run([sys.executable, "-W", "error::UserWarning", "-c", program], check=True)
    top = UPath("raftfs://prod/d")
    (path,) = top.iterdir()
    assert (str(path), path.parts, path.parent) == ("raftfs://prod/d/a", ("/", "d", "a"), top)
    assert str(path.relative_to(top)) == "a"
    assert list(top.glob("*")) == [path]
    assert path.is_relative_to(top)
    for move in (path.rename, path.replace, path.copy):
        with pytest.raises((OSError, errors.ConfigError), match=r"cluster|connection"):
            move("raftfs://other/b")
    for target in (UPath("raftfs://other/b"), UPath("raftfs:///b"), UPath(tmp_path / "b")):
        with pytest.raises(OSError, match="not in the cluster"):
            path.replace(target)
    assert path.replace("raftfs://prod/b").read_text() == "a"
    assert top.fs.find("/") == ["/b"]


def test_examples_in_the_fsspec_guide_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page = ROOT / "docs" / "how-to" / "fsspec.md"
    monkeypatch.chdir(tmp_path)
    names: dict[str, Any] = {}
    for block in code_blocks(page.read_text(encoding="utf-8")):
        if block.language == "python" and block.skip_reason is None:
            # Leading blank lines make the line numbers in a traceback match the page.
            exec(compile("\n" * (block.line - 1) + block.text, page.name, "exec"), names)
    assert names
