"""Recognizes the errors with which clients report that the cluster is unavailable."""

import botocore.exceptions
import urllib3.exceptions

from raftfs import errors
from tests.system.interfaces.adapters.s3 import S3
from tests.system.interfaces.outcomes import Unavailable

_BROKEN_RESPONSES = (
    botocore.exceptions.HTTPClientError,
    botocore.exceptions.IncompleteReadError,
    urllib3.exceptions.ProtocolError,
)


def as_unavailable(error: Exception) -> Unavailable | None:
    """Return None if the error means something else."""
    if isinstance(error, Unavailable):
        return error
    if isinstance(error, errors.Unavailable | errors.DeadlineExceeded | errors.UnknownOutcome):
        return Unavailable(repr(error), may_be_applied=error.outcome != "not_applied")
    if isinstance(error, botocore.exceptions.ClientError):
        if error.response["ResponseMetadata"]["HTTPStatusCode"] in S3.unavailable_statuses:
            return Unavailable(repr(error), may_be_applied=True)
        return None
    if isinstance(error, _BROKEN_RESPONSES):
        return Unavailable(repr(error), may_be_applied=True)
    return None
