"""Reads the errors with which S3 and STS requests are rejected."""

from typing import Any

import pytest
from botocore.exceptions import ClientError


def error_code(call: Any, **arguments: Any) -> str:
    """Return the S3 error code with which a call is rejected."""
    with pytest.raises(ClientError) as caught:
        call(**arguments)
    return str(caught.value.response["Error"]["Code"])


def error_of(call: Any, *args: Any, **parameters: Any) -> tuple[str, str]:
    with pytest.raises(ClientError) as caught:
        call(*args, **parameters)
    return caught.value.response["Error"]["Code"], caught.value.response["Error"]["Message"]


def outcome(call, **arguments):
    """Return a response without its metadata, or the error code."""
    try:
        return {name: value for name, value in call(**arguments).items() if name != "ResponseMetadata"}
    except ClientError as error:
        return error.response["Error"]["Code"]
