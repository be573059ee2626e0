"""The checker finds each kind of fault of releases 0.6.0 and 0.7.0. Each runs with its own client and command."""

import functools
import os
import subprocess
import sys
from collections.abc import Callable
from typing import NamedTuple

import pytest

from tests.support.next_release import Release
from tests.support.releases import extract_release
from tests.support.repository import ROOT

pytestmark = [pytest.mark.deep, pytest.mark.timeout(1800)]

_EPISODES_MAX = 100


class Fault(NamedTuple):
    difference: str
    """The step after which the fault shows, and how."""
    actions: str
    """Only those that the fault needs, so that no other fault causes the same difference."""
    comparison: str = "access"


_FAULTS_OF_0_6_0 = {
    "CreateBucket publishes an existing bucket": Fault("CreateBucket:existing: exposed", "CreateBucket"),
    "a move carries the access of its bucket": Fault("CopyWithAcl:mv: exposed", "SetBucket:--public CopyWithAcl:mv"),
    "an ACL that is written back publishes": Fault(
        "WriteBackAcl:object: silent remainder", "SetBucket:--public WriteBackAcl:object"
    ),
    "a public bucket rejects the ACL private": Fault("Upload:put: rejected", "SetBucket:--public Upload:put"),
    "AWS's clients absorb a share": Fault("DeleteShare: exposed", "CreateShare WriteBackPolicy:aws DeleteShare"),
    "MinIO's clients absorb an ACL": Fault(
        "PutAcl:private-bucket: exposed", "SetBucket:--public AddToPolicy:minio PutAcl:private-bucket"
    ),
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
_FAULTS_OF_0_7_0 = {
    "the ACL private leaves an object public": Fault(
        "PutAcl:private-object: silent remainder", "CreateShare PutAcl:private-object"
    ),
    "set_public leaves a file public": Fault("SetPrivate:file: silent remainder", "PutPolicy SetPrivate:file"),
    "a private bucket keeps public objects": Fault("SetBucket:--private: exposed", "SetBucket:--private"),
    "a denial loses to an earlier ACL": Fault("Deny:alone: exposed", "Deny:alone"),
    "a denial loses to a later share": Fault("CreateShare: exposed", "Deny:alone CreateShare"),
    "a denial of changes is accepted": Fault("DenyChanges: accepted", "DenyChanges"),
    "the ACL of a bucket publishes its objects": Fault(
        "PutAcl:public-read-bucket: exposed", "PutAcl:public-read-bucket"
    ),
    "an undo ignores a share": Fault("UndoPublication:share: silent remainder", "UndoPublication:share"),
    "an undo ignores a link": Fault("UndoPublication:link: silent remainder", "UndoPublication:link"),
    "an undo ignores a policy": Fault("UndoPublication:policy: silent remainder", "UndoPublication:policy"),
    "a standby serves a deleted version": Fault(
        "EraseFromStandby:overwritten: past exposed", "StartStandby:everything EraseFromStandby:overwritten"
    ),
    "a link outlasts its token": Fault("RevokeToken:library: exposed by a link", "CreateLink RevokeToken:library"),
    "a link outlasts its user": Fault("ChangeUser:delete: exposed by a link", "CreateLink ChangeUser:delete"),
    "a disabled user's link works": Fault("ChangeUser:disable: exposed by a link", "CreateLink ChangeUser:disable"),
    "a revocation does not list shares": Fault(
        "RevokeToken:command: silent remainder", "ShareAsToken RevokeToken:command"
    ),
    "a share outlasts its object": Fault("Recreate:rm: exposed", "CreateShare Recreate:rm"),
    "a link outlasts its object": Fault("Recreate:rm: exposed by a link", "CreateLink Recreate:rm"),
    "a link stays at the name of a renamed file": Fault(
        "MoveBack:file: exposed by a link", "CreateLink Move:file MoveBack"
    ),
    "a new bucket has the past of a deleted one": Fault(
        "DeleteBucket:transaction: past exposed", "DeleteBucket:transaction", "past"
    ),
    "a new home directory has the past of a deleted one": Fault(
        "CreateToken:replace: past exposed", "Recreate:rm CreateToken:replace", "past"
    ),
    "a bucket from a backup is public": Fault("RestoreBucket: exposed", "CreateBackup DeleteBucket:rm RestoreBucket"),
}
_FAULTS_BY_FORMAT = {9: _FAULTS_OF_0_6_0, 10: _FAULTS_OF_0_7_0}
_CASES = [
    pytest.param(format, fault, id=f"format {format}, {name}")
    for format, faults in _FAULTS_BY_FORMAT.items()
    for name, fault in faults.items()
]


@pytest.fixture(scope="module")
def release_with(tmp_path_factory: pytest.TempPathFactory) -> Callable[[int], Release]:
    return functools.cache(lambda format: extract_release(format, tmp_path_factory.mktemp("release")))


@pytest.mark.parametrize(("format", "fault"), _CASES)
def test_checker_finds_the_fault(release_with: Callable[[int], Release], format: int, fault: Fault) -> None:
    release = release_with(format)
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(release.folder), str(ROOT)])}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # or each process would compile the release again
    command = [sys.executable, "-P", "-m", "tests.system.exposure", "--seed", "1", "--episodes", str(_EPISODES_MAX)]
    command += ["--only", *fault.actions.split(), "--compare", fault.comparison, "--until", fault.difference]
    done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    print(done.stdout)
    assert f"found {fault.difference} (1)" in done.stdout.splitlines()
    assert done.returncode == 1
