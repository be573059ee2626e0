"""Requests temporary keys from a gateway, and creates S3 clients that use them."""

from typing import Any

import boto3
from botocore.config import Config

from tests.interfaces.s3.conftest import Endpoint

ROLE = "arn:aws:iam::000000000000:role/raftfs"
NO_RETRIES = Config(retries={"max_attempts": 0}, s3={"addressing_style": "path"})


def s3_with(gateway: Endpoint, response: Any, **options: Any) -> Any:
    key = response["Credentials"]
    return boto3.client(
        "s3",
        endpoint_url=gateway.url,
        region_name="us-east-1",
        aws_access_key_id=key["AccessKeyId"],
        aws_secret_access_key=key["SecretAccessKey"],
        aws_session_token=key["SessionToken"],
        config=NO_RETRIES.merge(Config(**options)),
    )


def sts(endpoint: Endpoint, key: str = "", secret: str = "") -> Any:
    return boto3.client(
        "sts",
        endpoint_url=endpoint.url,
        region_name="us-east-1",
        aws_access_key_id=key or endpoint.key,
        aws_secret_access_key=secret or endpoint.secret,
        config=NO_RETRIES,
    )


def assume(client: Any, **parameters: Any) -> Any:
    return client.assume_role(RoleArn=ROLE, RoleSessionName="catalog", **parameters)
