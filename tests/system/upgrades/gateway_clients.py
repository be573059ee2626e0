"""Connects boto3 to the S3 gateway of a cluster."""

from typing import Any

import boto3
from botocore.config import Config

from raftfs.testing import LocalCluster


def s3_client(cluster: LocalCluster) -> Any:
    variables = cluster.s3_environment
    return boto3.client(
        "s3",
        endpoint_url=variables["AWS_ENDPOINT_URL"],
        region_name="us-east-1",
        aws_access_key_id=variables["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=variables["AWS_SECRET_ACCESS_KEY"],
        config=Config(retries={"max_attempts": 0}),
    )
