"""The actions of the checker. A feature that can publish, copy or restore anything adds one here."""

from __future__ import annotations

from tests.system.exposure.actions import acls, copies, files, history, policies, settings, shares
from tests.system.exposure.actions.base import Action

_ALL: tuple[type[Action], ...] = (
    acls.CreateBucket,
    acls.Upload,
    acls.CopyObject,
    acls.PutAcl,
    acls.WriteBackAcl,
    acls.CopyWithAcl,
    policies.PutPolicy,
    policies.DeletePolicy,
    policies.WriteBackPolicy,
    policies.AddToPolicy,
    policies.RemoveFromPolicy,
    shares.CreateShare,
    shares.ShareRoot,
    shares.CreateLink,
    shares.DeleteShare,
    shares.RevokeAcls,
    shares.SetBucket,
    settings.SetBlock,
    settings.SetOwnership,
    settings.IgnoreAcls,
    settings.Annotate,
    settings.EnableVersioning,
    files.Write,
    files.Move,
    files.MoveBack,
    files.Copy,
    files.ChangeType,
    files.Delete,
    files.DeleteBucket,
    history.RestoreFromTrash,
    history.RestoreInPlace,
    history.RestoreSnapshot,
    history.Undo,
    history.DeleteLatestVersion,
    copies.Import,
    copies.StartStandby,
    copies.UpdateStandby,
    copies.CreateBackup,
    copies.RestoreCluster,
    copies.RestoreBucket,
)
ACTIONS = {action.__name__: action for action in _ALL}
