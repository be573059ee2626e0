"""Let writers race for the commits of a Delta table, and print its first and last version."""

import json
import os
from concurrent.futures import ThreadPoolExecutor

import pyarrow
from deltalake import DeltaTable, QueryBuilder, write_deltalake

url = f"s3://{os.environ['BUCKET']}/table"
names = ("AWS_ENDPOINT_URL", "AWS_REGION", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
options = {name: os.environ[name] for name in names} | {"AWS_ALLOW_HTTP": "true", "conditional_put": "etag"}


def append(number: int) -> None:
    write_deltalake(url, pyarrow.table({"number": [number]}), mode="append", storage_options=options)


def read(version: int | None = None) -> list[int]:
    # Not to_pyarrow_table(): its threads call into Python, and sometimes abort the interpreter as it exits.
    query = QueryBuilder().register("numbers", DeltaTable(url, version, storage_options=options))
    return query.execute("select number from numbers order by number").read_all()["number"].to_pylist()


append(0)
with ThreadPoolExecutor(4) as pool:
    list(pool.map(append, range(1, 5)))
table = DeltaTable(url, storage_options=options)
table.optimize.compact()
first = read(0)
table.vacuum(retention_hours=0, dry_run=False, enforce_retention_duration=False)
print(json.dumps({"first": first, "last": read()}))
