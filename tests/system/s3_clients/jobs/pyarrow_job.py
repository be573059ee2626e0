"""Use pyarrow's own S3 filesystem, and print what was read back."""

import json
import os
from pathlib import Path

import pyarrow
from pyarrow import dataset, fs

bucket = os.environ["BUCKET"]
s3 = fs.S3FileSystem(
    access_key=os.environ["AWS_ACCESS_KEY_ID"],
    secret_key=os.environ["AWS_SECRET_ACCESS_KEY"],
    region="us-east-1",
    endpoint_override=os.environ["AWS_ENDPOINT_URL"],
    allow_bucket_creation=True,
)
s3.create_dir(bucket)
table = pyarrow.table({"region": ["north", "south", "north"], "sales": [12, 7, 5]})
layout = {"format": "parquet", "partitioning": ["region"], "filesystem": s3}
dataset.write_dataset(table, f"{bucket}/sales", **layout)
north = dataset.dataset(f"{bucket}/sales", **layout).to_table(filter=dataset.field("region") == "north")
s3.delete_dir(f"{bucket}/sales")

fs.copy_files(os.path.abspath("source"), f"{bucket}/tree", destination_filesystem=s3)
for found in s3.get_file_info(fs.FileSelector(f"{bucket}/tree", recursive=True)):
    if found.is_file:
        target = Path("back", found.path.removeprefix(f"{bucket}/tree/"))
        target.parent.mkdir(parents=True, exist_ok=True)
        with s3.open_input_stream(found.path) as stream:
            target.write_bytes(stream.read())

with s3.open_output_stream(f"{bucket}/stream", metadata={"Content-Type": "a/b"}) as stream:
    stream.write(Path("source/x/large").read_bytes())
s3.move(f"{bucket}/stream", f"{bucket}/moved/large")
with s3.open_input_file(f"{bucket}/moved/large") as file:
    tail, content_type = file.read_at(8, file.size() - 8), file.metadata()["Content-Type"]
print(json.dumps({"north": north["sales"].to_pylist(), "tail": tail.decode(), "type": content_type.decode()}))
