"""Uses the package that openapi-python-client generates. Arguments: the URL of the API, and a token."""

import sys
from io import BytesIO

from raftfs_client import AuthenticatedClient, models
from raftfs_client.api.dirs import get_dirs, put_dirs
from raftfs_client.api.files import delete_files, get_files, patch_files, put_files
from raftfs_client.api.rename import post_rename
from raftfs_client.api.transactions import post_transactions
from raftfs_client.api.uploads import patch_upload, post_uploads
from raftfs_client.types import File

PATH = "/python/a 100% ü?.bin"
CONTENT = bytes(range(256)) * 200

client = AuthenticatedClient(sys.argv[1], token=sys.argv[2], raise_on_unexpected_status=True)

assert put_dirs.sync("python", client=client).type_ == "directory"
assert put_files.sync(PATH, client=client, body=File(BytesIO(CONTENT))).size == len(CONTENT)

# A listed path is valid in the next call.
[directory] = [entry for entry in get_dirs.sync("/", client=client).entries if entry.name == "python"]
[entry] = get_dirs.sync(directory.path, client=client).entries
read = get_files.sync_detailed(entry.path, client=client)
assert read.parsed.payload.read() == CONTENT

# Compare and swap.
etag = read.headers["ETag"]
assert put_files.sync(PATH, client=client, body=File(BytesIO(b"swapped")), if_match=etag).size == 7
problem = put_files.sync(PATH, client=client, body=File(BytesIO(b"late")), if_match=etag)
assert (problem.code, problem.outcome) == ("precondition_failed", "not_applied")

patched = patch_files.sync(PATH, client=client, body=models.MetadataPatch(content_type="text/plain"))
transaction = models.TransactionRequest(
    if_=[models.Precondition(path=PATH, revision=patched.revision)],
    do=[
        models.WriteOperation(op="write", path="/python/draft", text="committed"),
        models.CopyOperation(op="copy", from_=PATH, to="/python/copy"),
    ],
)
assert [result.size for result in post_transactions.sync(client=client, body=transaction).results] == [9, 7]
assert post_rename.sync(client=client, body=models.MoveRequest(from_="/python/draft", to="/python/final")).size == 9
assert delete_files.sync_detailed(PATH, client=client).status_code == 204

# A resumable upload.
location = post_uploads.sync_detailed(client=client, path="/python/upload", upload_length=4).headers["Location"]
for offset, part in ((0, b"ab"), (2, b"cd")):
    name = location.rpartition("/")[2]
    sent = patch_upload.sync_detailed(name, client=client, body=File(BytesIO(part)), upload_offset=offset)
    assert sent.status_code == 204, sent
