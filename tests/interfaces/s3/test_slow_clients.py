"""Stalled transfers through the S3 gateway delay no other transfer, hold little memory, and complete later."""

import random
import time
from contextlib import ExitStack
from typing import Any

from raftfs import limits
from raftfs.common.net.client_pace import STEADY_CLIENT_PAUSE_S_MAX
from tests.interfaces.s3.conftest import Endpoint
from tests.support.slow_http import start_request, wait_until_spilled

DATA = random.Random(1).randbytes(limits.CHUNK_BYTES + 300_000)
SENT_AT_ONCE = 300_000
COUNT = limits.CLIENT_CONNECTIONS_MAX + 1


def presign(s3: Any, operation: str, bucket: str, key: str) -> str:
    return s3.generate_presigned_url(operation, Params={"Bucket": bucket, "Key": key})


def test_more_stalled_transfers_than_a_client_has_connections(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    signer = endpoint.client(signature_version="s3v4")
    s3.put_object(Bucket=bucket, Key="video", Body=DATA)
    sizes = [900_000, limits.CHUNK_BYTES, *[len(DATA)] * COUNT]
    with ExitStack() as stack:
        uploads = []
        for number, size in enumerate(sizes):
            uploads.append(start_request(stack, "PUT", presign(signer, "put_object", bucket, str(number)), {}, size))
            uploads[-1].send(DATA[:SENT_AT_ONCE])
        url = presign(signer, "get_object", bucket, "video")
        downloads = [start_request(stack, "GET", url, {}).getresponse() for _ in range(COUNT)]
        starts = [download.read(1000) for download in downloads]
        s3.put_object(Bucket=bucket, Key="fast", Body=DATA[1:])
        assert s3.get_object(Bucket=bucket, Key="fast")["Body"].read() == DATA[1:]
        wait_until_spilled(spools=2 * len(uploads))  # gateway and node
        assert starts[0] + downloads[0].read() == starts[-1] + downloads[-1].read() == DATA
        for number, size in enumerate(sizes[:3]):
            uploads[number].send(DATA[SENT_AT_ONCE:size])
            assert uploads[number].getresponse().status == 200
            assert s3.get_object(Bucket=bucket, Key=str(number))["Body"].read() == DATA[:size]


def test_stalled_parts_of_a_multipart_upload(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    signer = endpoint.client(signature_version="s3v4")
    target = {"Bucket": bucket, "Key": "video"}
    target["UploadId"] = s3.create_multipart_upload(**target)["UploadId"]
    contents = {1: DATA + DATA[:1_000_000], 2: DATA[1:900_000]}
    parts = []
    with ExitStack() as stack:
        uploads = {}
        for number, data in contents.items():
            url = signer.generate_presigned_url("upload_part", Params={**target, "PartNumber": number})
            uploads[number] = start_request(stack, "PUT", url, {}, len(data))
            uploads[number].send(data[:SENT_AT_ONCE])
        time.sleep(1.2 * STEADY_CLIENT_PAUSE_S_MAX)
        wait_until_spilled(spools=2 * len(uploads))
        for number, upload in uploads.items():
            upload.send(contents[number][SENT_AT_ONCE:])
            parts.append({"PartNumber": number, "ETag": upload.getresponse().headers["ETag"]})
    s3.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})
    assert s3.get_object(Bucket=bucket, Key="video")["Body"].read() == contents[1] + contents[2]
