"""What the tests of S3's clients begin with."""

from tests.s3.conftest import endpoint as endpoint
