"""The guide "Publish a data set", and its promise that readers see whole editions."""

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import duckdb
import fsspec
import numpy
import pandas
import pytest
import xarray

from raftfs import Client
from tests.docs.conftest import code_blocks
from tests.support.clusters import run_cluster, wait_until
from tests.support.repository import ROOT

PARTS = 6


def test_examples_of_the_guide_run(raftfs_client: Client) -> None:
    page = ROOT / "docs" / "how-to" / "data-sets.md"
    names: dict[str, Any] = {}
    for block in code_blocks(page.read_text(encoding="utf-8")):
        exec(compile("\n" * (block.line - 1) + block.text, page.name, "exec"), names)
    with names["fs"]:
        assert names["weather"]["rain"].values.tolist() == [0.5, 3.0]
    assert [entry.path for entry in raftfs_client.list("/")] == ["/editions", "/sales", "/weather"]


def publish(fs: Client, edition: int) -> None:
    """Every value of an edition is its number."""
    values = numpy.full(PARTS, edition)
    with fs.replacing("/data/table") as staged:
        pandas.DataFrame({"part": range(PARTS), "value": values}).to_parquet(
            f"raftfs://{staged}", partition_cols=["part"]
        )
    with fs.replacing("/data/array") as staged:
        xarray.Dataset({"value": ("part", values)}).to_zarr(
            f"raftfs://{staged}", mode="w", consolidated=False, encoding={"value": {"chunks": (1,)}}
        )


def read_with_pandas() -> list[int]:
    return list(pandas.read_parquet("raftfs:///data/table", storage_options={"at": "now"})["value"])


def read_with_duckdb() -> list[int]:
    with duckdb.connect() as db:
        db.register_filesystem(fsspec.filesystem("raftfs", at="now"))
        return [value for (value,) in db.sql("select value from 'raftfs:///data/table/*/*.parquet'").fetchall()]


def read_with_xarray() -> list[int]:
    opened = xarray.open_zarr("raftfs:///data/array", consolidated=False, chunks=None, storage_options={"at": "now"})
    return list(opened["value"].values)


def test_readers_see_whole_editions_while_the_leader_is_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    newest = dict.fromkeys((read_with_pandas, read_with_duckdb, read_with_xarray), 0)
    is_over = threading.Event()

    def keep_publishing(fs: Client) -> None:
        edition = 1
        while not is_over.is_set():
            edition += 1
            publish(fs, edition)

    def keep_reading(read: Callable[[], list[int]]) -> None:
        while not is_over.is_set():
            values = read()
            assert values == [values[0]] * PARTS, read.__name__
            assert values[0] >= newest[read], read.__name__
            newest[read] = values[0]

    def wait_for_more_editions() -> None:
        goal = max(newest.values()) + 3
        wait_until(
            "new editions are read", lambda: any(job.done() for job in jobs) or min(newest.values()) >= goal, 120
        )

    with run_cluster(nodes=3) as cluster, cluster.client() as fs, ThreadPoolExecutor(4) as pool:
        monkeypatch.setenv("RAFTFS_ENDPOINTS", cluster.url)
        publish(fs, 1)
        jobs = [pool.submit(keep_publishing, fs), *(pool.submit(keep_reading, read) for read in newest)]
        try:
            wait_for_more_editions()
            cluster.kill(cluster.leader())
            wait_for_more_editions()
        finally:
            is_over.set()
        for job in jobs:
            job.result()
        assert [entry.path for entry in fs.list("/data")] == ["/data/array", "/data/table"]
