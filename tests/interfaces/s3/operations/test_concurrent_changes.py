"""An operation that reads before it writes does not undo what another client does in between."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest


@pytest.mark.parametrize("version", ["", "?versionId=null"])
def test_copy_onto_itself_does_not_undo_a_put(s3: Any, bucket: str, version: str) -> None:
    key = {"Bucket": bucket, "Key": "k"}
    with ThreadPoolExecutor(1) as pool:
        for _ in range(8):
            s3.put_object(**key, Body=bytes(100_000))
            copy = pool.submit(s3.copy_object, **key, CopySource=f"{bucket}/k{version}", MetadataDirective="REPLACE")
            s3.put_object(**key, Body=b"newer")
            copy.result()
            assert s3.head_object(**key)["ContentLength"] == 5


def test_puts_of_a_directory_key_do_not_mix_their_metadata(s3: Any, bucket: str) -> None:
    with ThreadPoolExecutor(4) as pool:
        for _ in range(3):
            list(pool.map(lambda name: s3.put_object(Bucket=bucket, Key="d/", Metadata={name: "1"}), "abcd"))
            assert len(s3.head_object(Bucket=bucket, Key="d/")["Metadata"]) == 1
