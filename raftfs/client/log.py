"""The logger of the library. Modules that are imported lazily must not create their own (``blocking.log_relay``)."""

import logging
from typing import Final

LOG: Final = logging.getLogger("raftfs.client")
