"""A node that leaves the uploads of failed writes to expire."""

from raftfs.server.service.files.uploading.abandoned_uploads import AbandonedUploadReaper
from raftfs.server.service.files.uploading.uploads import UploadService
from raftfs_cli.main import main
from tests.fault_injection.overrides import override


async def _do_nothing(*arguments: object) -> None:
    pass


override(AbandonedUploadReaper, run_round=_do_nothing)
override(UploadService, abort=lambda *arguments: None, abort_by_name=_do_nothing)
main()
