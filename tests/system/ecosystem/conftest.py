"""Reuses the fixtures of the S3 client tests."""

from tests.interfaces.s3.conftest import endpoint as endpoint
