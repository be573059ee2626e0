"""Reuses the fixtures of the S3 client tests."""

from tests.s3.conftest import endpoint as endpoint
