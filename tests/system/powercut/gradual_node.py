"""A correct node that spreads even small checkpoints over time, as others do only with a large database."""

import sys

from raftfs import limits
from raftfs.server.state.upkeep import checkpoint_pacing
from raftfs_cli.main import main
from tests.fault_injection.overrides import overridden

MESSAGE = "a gradual checkpoint begins"


class ReportingWriteBack(checkpoint_pacing.WriteBack):
    def start(self, regions, clock):
        print(MESSAGE, file=sys.stderr, flush=True)
        super().start(regions, clock)


if __name__ == "__main__":
    with (
        overridden(limits, STATE_REGION_BYTES=4096, STATE_CHECKPOINT_REGIONS_MIN=8),
        overridden(checkpoint_pacing, _REGIONS_MAX=8, WriteBack=ReportingWriteBack),
    ):
        main()
