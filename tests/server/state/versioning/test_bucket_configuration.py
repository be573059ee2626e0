"""Only ``ConfigureBucket`` changes the configuration of a bucket."""

import pytest

from raftfs.common.buckets import BucketConfiguration, CorsRule, PublicAccessBlock, Versioning, decode_versioning
from raftfs.server.state.commands import (
    Code,
    ConfigureBucket,
    ConfigureObjectLock,
    Copy,
    MakeDirectory,
    Remove,
    Rename,
    SetMetadata,
    Transaction,
    Undelete,
)
from tests.server.state.versioning.support import configuration, must, versioning

CONFIGURED = BucketConfiguration(
    versioning="Enabled",
    cors=[CorsRule(origins=["https://app.example"], methods=["GET"])],
    tags={"team": "caf\u00e9"},
    ownership="ObjectWriter",
    public_access_block=PublicAccessBlock(ignore_public_acls=True),
)
ALL = list(BucketConfiguration.__struct_fields__)
BEFORE_CONFIGURATION = 3


@pytest.fixture(autouse=True)
def bucket(driver):
    driver.put("/b/file", b"1", parents=True)
    driver.put("/other/file", b"2", parents=True)
    assert must(driver, SetMetadata("/other", {"s3:tags": '{"other": ""}'})).revision == BEFORE_CONFIGURATION
    must(driver, ConfigureBucket("/b", ALL, CONFIGURED))


def test_settings_that_are_not_named_stay_unchanged(driver):
    must(driver, ConfigureBucket("/b", ["cors", "tags"], BucketConfiguration(tags={})))
    found = configuration(driver)
    assert (found.versioning, found.cors, found.tags, found.ownership) == ("Enabled", None, {}, "ObjectWriter")


@pytest.mark.parametrize(
    "commands",
    [
        [Undelete("/b", BEFORE_CONFIGURATION, replace=True)],
        [Undelete("/other", BEFORE_CONFIGURATION, "/b", replace=True)],
        [Remove("/other", recursive=True), Undelete("/other", None, "/b", replace=True)],
        [Remove("/b", recursive=True), Undelete("/b")],
        [Remove("/b", recursive=True), Undelete("/b", BEFORE_CONFIGURATION)],
        [Copy("/other", "/b", replace=True)],
        [Rename("/other", "/b", replace=True)],
        [Rename("/b", "/moved"), Rename("/moved", "/b")],
        [SetMetadata("/b", {"s3:versioning": None, "s3:cors": None, "note": "x"})],
        [Transaction([], [SetMetadata("/b", {"s3:versioning": "Suspended", "s3:notification": "[]"})])],
    ],
    ids=repr,
)
def test_configuration_survives(driver, commands):
    for command in commands:
        must(driver, command)
    assert configuration(driver) == CONFIGURED
    assert len(driver.put("/b/new").stat.version_id) == 32


def test_new_bucket_of_the_same_name_is_not_configured(driver):
    must(driver, Remove("/b", recursive=True))
    assert driver.put("/b/file", parents=True).stat.version_id == ""
    assert configuration(driver) == BucketConfiguration()


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (SetMetadata("/b", {"s3:versioning": None}), Code.INVALID),
        (SetMetadata("/b", {"s3:tags": "{}"}), Code.INVALID),
        (SetMetadata("/other", {"s3:versioning": "enabled"}), Code.INVALID),
        (versioning(None), Code.INVALID),
        (versioning("Enabled", "/"), Code.INVALID),
        (versioning("Enabled", "/b/file"), Code.INVALID),
        (versioning("Enabled", "/missing"), Code.NOT_FOUND),
        (ConfigureBucket("/b", ["colour"], CONFIGURED), Code.INVALID),
        (ConfigureBucket("/b", ["tags"], BucketConfiguration(), if_match=1), Code.PRECONDITION_FAILED),
    ],
    ids=repr,
)
def test_invalid_changes_are_rejected(driver, command, code):
    driver.assert_rejected(command, code)


def test_object_lock_keeps_versioning_enabled(driver):
    must(driver, ConfigureObjectLock("/other"))
    assert configuration(driver, "/other").versioning == "Enabled"
    driver.assert_rejected(versioning("Suspended", "/other"), Code.OBJECT_LOCKED)


def test_bucket_that_an_earlier_release_restores_gets_revisions_of_this_cluster(driver):
    metadata = {"s3:versioning": "Enabled", "s3:versioned": "5000"}
    done = must(driver, Transaction([], [MakeDirectory("/restored"), SetMetadata("/restored", metadata)]))
    assert decode_versioning(driver.stat("/restored").metadata) == Versioning("Enabled", (done.revision - 1,))


def test_rejected_transaction_leaves_versioning_as_it_was(driver):
    driver.assert_rejected(Transaction([], [versioning("Suspended"), Remove("/b/file"), Remove("/x")]), Code.NOT_FOUND)
    assert len(driver.put("/b/new").stat.version_id) == 32
