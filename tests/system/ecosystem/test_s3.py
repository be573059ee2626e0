"""Data libraries on the S3 gateway, through s3fs (which most of them use) and pyarrow's native S3 client."""

from typing import Any

import pandas
import pytest
import s3fs

from tests.interfaces.s3.conftest import Endpoint

FRAME = pandas.DataFrame({"region": ["north", "south", "north"], "sales": [12, 7, 5]})


@pytest.fixture
def options(endpoint: Endpoint, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The ``storage_options`` for the gateway, on which the bucket s3://frames exists and is empty."""
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")  # pyarrow would query the EC2 metadata service
    options = {
        "key": endpoint.key,
        "secret": endpoint.secret,
        "endpoint_url": endpoint.url,
        "client_kwargs": {"region_name": "us-east-1"},
    }
    fs = s3fs.S3FileSystem(**options)
    if fs.exists("frames"):
        fs.rm("frames", recursive=True)
    fs.mkdir("frames")
    return options


def test_s3fs_uploads_appends_moves_and_sets_metadata(options: dict[str, Any]) -> None:
    fs = s3fs.S3FileSystem(**options)
    with fs.open("frames/a/big", "wb", block_size=5 << 20) as file:
        for number in range(12):
            file.write(bytes([number]) * (1 << 20))
    with fs.open("frames/a/big", "ab") as file:
        file.write(b"end")
    assert fs.cat_file("frames/a/big", start=(12 << 20) - 1) == b"\x0bend"
    fs.mv("frames/a/big", "frames/b/big")
    fs.setxattr("frames/b/big", colour="red")
    assert fs.find("frames") == ["frames/b/big"]
    assert (fs.size("frames/b/big"), fs.metadata("frames/b/big")["colour"]) == ((12 << 20) + 3, "red")


def test_pandas_round_trips_csv_and_parquet_over_s3(options: dict[str, Any]) -> None:
    FRAME.to_csv("s3://frames/q3.csv.gz", index=False, storage_options=options)
    assert pandas.read_csv("s3://frames/q3.csv.gz", storage_options=options).equals(FRAME)
    FRAME.to_parquet("s3://frames/parts", partition_cols=["region"], storage_options=options)
    north = pandas.read_parquet("s3://frames/parts", filters=[("region", "=", "north")], storage_options=options)
    assert list(north["sales"]) == [12, 5]


def test_pyarrow_native_s3_client_round_trips_datasets_and_streams(options: dict[str, Any], endpoint: Endpoint) -> None:
    import pyarrow
    from pyarrow import dataset, fs

    native = fs.S3FileSystem(
        access_key=endpoint.key,
        secret_key=endpoint.secret,
        region="us-east-1",
        scheme="http",
        endpoint_override=endpoint.url.removeprefix("http://"),
    )
    table = pyarrow.Table.from_pandas(FRAME)
    dataset.write_dataset(table, "frames/arrow", format="parquet", partitioning=["region"], filesystem=native)
    found = dataset.dataset("frames/arrow", format="parquet", partitioning=["region"], filesystem=native)
    assert found.to_table(filter=dataset.field("region") == "north")["sales"].to_pylist() == [12, 5]
    with native.open_output_stream("frames/stream") as stream:
        for number in range(12):
            stream.write(bytes([number]) * (1 << 20))
    with native.open_input_file("frames/stream") as file:
        file.seek(11 << 20)
        assert (file.size(), file.read(1)) == (12 << 20, b"\x0b")
    native.delete_dir("frames/arrow")
    assert [found.path for found in native.get_file_info(fs.FileSelector("frames"))] == ["frames/stream"]


def test_duckdb_exports_and_queries_parquet_over_s3(options: dict[str, Any]) -> None:
    """Uses s3fs, because duckdb would have to download its own S3 extension."""
    import duckdb

    with duckdb.connect() as db:
        db.register_filesystem(s3fs.S3FileSystem(**options))
        db.sql("copy (select 19 as sales) to 's3://frames/sales.parquet' (format parquet)")
        assert db.sql("select sum(sales) from 's3://frames/*.parquet'").fetchall() == [(19,)]
