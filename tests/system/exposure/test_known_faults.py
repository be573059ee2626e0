"""The checker finds each kind of fault of release 0.6.0."""

import os
import subprocess
import sys
from typing import NamedTuple

import pytest

from tests.support.next_release import Release
from tests.support.releases import extract_release
from tests.support.repository import ROOT

pytestmark = [pytest.mark.deep, pytest.mark.timeout(1800)]

_FORMAT_OF_0_6_0 = 9
_EPISODES_MAX = 100


class Fault(NamedTuple):
    difference: str
    """The step after which the fault shows, and how."""
    actions: str
    """Only those that the fault needs, so that no other fault causes the same difference."""
    comparison: str = "access"


FAULTS = {
    "CreateBucket publishes an existing bucket": Fault("CreateBucket:existing: exposed", "CreateBucket"),
    "a move carries the access of its bucket": Fault("CopyWithAcl:mv: exposed", "SetBucket:--public CopyWithAcl:mv"),
    "an ACL that is written back outlasts a share": Fault(
        "SetBucket:--private: exposed", "SetBucket WriteBackAcl:object"
    ),
    "a public bucket rejects the ACL private": Fault("Upload:put: rejected", "SetBucket:--public Upload:put"),
    "AWS's clients absorb a share": Fault("DeleteShare: exposed", "CreateShare WriteBackPolicy:aws DeleteShare"),
    "MinIO's clients absorb an ACL": Fault("PutAcl:bucket: exposed", "PutAcl:bucket AddToPolicy:minio"),
    "writing a policy back activates a share": Fault(
        "WriteBackPolicy:aws: exposed", "CreateShare SetBlock:s3 WriteBackPolicy:aws"
    ),
    "an import publishes a listable bucket": Fault("Import: exposed", "DeleteBucket:command Import"),
    "a standby gets an ACL without its block": Fault(
        "StartStandby:directory: exposed", "SetBlock:s3 StartStandby:directory"
    ),
    "the trash publishes": Fault("RestoreFromTrash:path: exposed", "Delete RestoreFromTrash"),
    "a restored bucket publishes": Fault("RestoreFromTrash:bucket: exposed", "DeleteBucket:command RestoreFromTrash"),
    "a snapshot reverts a revocation": Fault("RestoreSnapshot: exposed", "RevokeAcls RestoreSnapshot"),
    "undo publishes": Fault("Undo:root: exposed", "Write Undo:root"),
    "an old version publishes": Fault("DeleteLatestVersion:command: exposed", "Write DeleteLatestVersion:command"),
    "moving back publishes": Fault("MoveBack:directory: exposed", "Move:directory MoveBack"),
    "a link reads a new bucket": Fault(
        "CreateBucket:new: exposed by a link", "CreateLink DeleteBucket:command CreateBucket:new"
    ),
    "a policy outlasts its bucket": Fault("Write:new bucket: exposed", "PutPolicy DeleteBucket:rm Write"),
    "a share stays at the name of a renamed bucket": Fault("Move:bucket: exposed", "SetBucket:--public Move:bucket"),
    "a link of a file reads a directory": Fault("ChangeType:directory: exposed by a link", "CreateLink ChangeType"),
    "anyone gets tags": Fault("PutPolicy: settings revealed", "PutPolicy", "settings"),
    "an object shows the ACL of its bucket": Fault("SetBucket:--public: wrong ACL", "SetBucket:--public", "acls"),
    "a policy shows shares": Fault("CreateShare: wrong policy", "CreateShare", "policies"),
    "stat omits a policy": Fault("PutPolicy: wrong stat", "PutPolicy", "stat"),
    "find omits shares": Fault("CreateShare: wrong find", "CreateShare", "find"),
    "bucket show omits ACLs": Fault("Annotate:tags: wrong bucket show", "Annotate:tags", "bucket-show"),
    "share delete denies public access": Fault("DeleteShare: wrong share delete", "PutPolicy DeleteShare"),
    "lifting a block is silent": Fault("SetBlock:command: silent activation", "SetBlock:command"),
}


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Release:
    return extract_release(_FORMAT_OF_0_6_0, tmp_path_factory.mktemp("release"))


@pytest.mark.parametrize("name", FAULTS)
def test_checker_finds_the_fault(release: Release, name: str) -> None:
    fault = FAULTS[name]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(release.folder), str(ROOT)])}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # or each process would compile the release again
    command = [sys.executable, "-P", "-m", "tests.system.exposure", "--seed", "1", "--episodes", str(_EPISODES_MAX)]
    command += ["--only", *fault.actions.split(), "--compare", fault.comparison, "--until", fault.difference]
    done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    print(done.stdout)
    assert f"found {fault.difference} (1)" in done.stdout.splitlines()
    assert done.returncode == 1
