"""Command tags are stored in the Raft log and message tags are sent to older releases, so neither may change."""

from typing import get_args

import pytest

from raftfs.server.consensus.messages import Message
from raftfs.server.state.commands import Command

COMMAND_TAGS = """
    Append CommitChunk CommitFile Copy CreateScheduledSnapshot Delegate Erase Expire FoldPatches Forget GiveBack
    LeaseAcquire LeaseRelease LeaseRenew LockSet MakeDirectory NoteLag PatchFile Place Prune Remove Rename
    ReplaceChunk Seal SetClock SetCorsOrigins SetLegalHold SetLifecycle SetLockConfiguration SetMetadata SetPolicy
    SetQuota SetRetention SetSettings ShareCreate ShareRevoke SnapshotCreate SnapshotDelete SwitchVersion TokenCreate
    RecordTokenUse CompleteMultipart CopyVersion
    TokenRevoke Transaction TruncateContent Undelete UploadAbort UploadBegin UploadChunk UploadCopy UploadExpire
    CreateDependentKey CreatePersonalKey DeleteBinding ReportBackup RevokePerson SetBinding SignIn
    DeleteAccessPolicy SetAccessPolicy SetUser UpdateServiceAccount
    ImportBinding ImportHistoryPolicy ImportLifecycle ImportQuota ImportShare ImportSnapshot ImportToken
    PauseLifecycle SkipCounters AmendVersion ImportDirectory ImportMarker ImportRemoval
    ConfigureBucket SetHistoryPolicy SetPublic TagVersion WithholdVersions ReleaseWithheld
    PruneExpendable DeleteKeys PutDirectoryKey SetReadHolds
"""
MESSAGE_TAGS = """
    Append AppendAck Behind PreVote PreVoteGrant Probe ProbeAck ReadIndexAnswer ReadIndexRequest RejoinAnswer
    RejoinQuestion StaleTerm TimeoutNow VoteGrant VoteRequest
"""


@pytest.mark.parametrize(("union", "tags"), [(Command, COMMAND_TAGS), (Message, MESSAGE_TAGS)], ids=["log", "peers"])
def test_tags_never_change(union, tags):
    assert sorted(str(kind.__struct_config__.tag) for kind in get_args(union)) == sorted(tags.split())
