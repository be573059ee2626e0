"""Unsupported bucket settings, which many programs read at startup."""

from typing import Any

import pytest

from tests.support.s3_errors import error_code

NOT_CONFIGURED_ERRORS = {
    "get_bucket_encryption": "ServerSideEncryptionConfigurationNotFoundError",
    "get_bucket_replication": "ReplicationConfigurationNotFoundError",
    "get_bucket_website": "NoSuchWebsiteConfiguration",
}
DEFAULT_RESPONSES = {
    "get_bucket_accelerate_configuration": {},
    "get_bucket_logging": {},
    "get_bucket_notification_configuration": {},
    "get_bucket_request_payment": {"Payer": "BucketOwner"},
    "delete_bucket_encryption": {},
    "delete_bucket_replication": {},
    "delete_bucket_website": {},
}


@pytest.mark.parametrize("name", NOT_CONFIGURED_ERRORS)
def test_reading_an_unsupported_setting_returns_its_not_configured_error(s3: Any, bucket: str, name: str) -> None:
    assert error_code(getattr(s3, name), Bucket=bucket) == NOT_CONFIGURED_ERRORS[name]
    assert error_code(getattr(s3, name), Bucket="none-of-these") == "NoSuchBucket"


@pytest.mark.parametrize("name", DEFAULT_RESPONSES)
def test_unsupported_settings_report_defaults_and_can_be_deleted(s3: Any, bucket: str, name: str) -> None:
    found = getattr(s3, name)(Bucket=bucket)
    assert {key: value for key, value in found.items() if key != "ResponseMetadata"} == DEFAULT_RESPONSES[name]


def test_unsupported_acls_and_storage_classes_are_rejected(s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k")
    for call, which in ((s3.put_bucket_acl, {}), (s3.put_object_acl, {"Key": "k"})):
        call(Bucket=bucket, **which, ACL="private")
        assert error_code(call, Bucket=bucket, **which, ACL="public-read-write") == "AccessControlListNotSupported"
        assert error_code(call, Bucket=bucket, **which, GrantRead="id=x") == "NotImplemented"
    assert error_code(s3.put_object, Bucket=bucket, Key="k", StorageClass="GLACIER") == "InvalidStorageClass"
