"""Upload ``source`` with obstore, rename it, download it to ``back``, and try conditional writes."""

import os
from pathlib import Path

from obstore.exceptions import AlreadyExistsError, PreconditionError
from obstore.store import S3Store

store = S3Store(
    os.environ["BUCKET"],
    endpoint=os.environ["AWS_ENDPOINT_URL"],
    region="us-east-1",
    access_key_id=os.environ["AWS_ACCESS_KEY_ID"],
    secret_access_key=os.environ["AWS_SECRET_ACCESS_KEY"],
    checksum_algorithm="SHA256",
    client_options={"allow_http": True},
)
attributes = {"Content-Type": "a/b", "colour": "red"}
for file in Path("source").rglob("*"):
    if file.is_file():
        name = str(file.relative_to("source"))
        store.put(name, file, attributes=attributes, tags={"team": "a"})
        store.rename(name, f"moved/{name}")
for found in store.list("moved").collect():
    target, response = Path("back", found["path"].removeprefix("moved/")), store.get(found["path"])
    assert response.attributes == attributes
    target.parent.mkdir(parents=True, exist_ok=True)
    target.write_bytes(response.bytes())
assert store.get_range("moved/x/large", start=8, end=16) == b"00000001"

first = store.put("state", b"1", mode="create")
store.put("state", b"2", mode={"e_tag": first["e_tag"]})
for mode, error in (("create", AlreadyExistsError), ({"e_tag": first["e_tag"]}, PreconditionError)):
    try:
        store.put("state", b"3", mode=mode)
    except error:
        continue
    raise AssertionError(f"a write with the mode {mode} succeeded")
assert store.get("state").bytes() == b"2"
store.delete(["state", "missing"])
