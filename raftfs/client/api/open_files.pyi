# For type checkers: the signatures of 0.3.0 name this module. At run time, it is an alias (import_aliases.py).
from raftfs.client.api.file_objects.open_files import *  # noqa: F403
from raftfs.client.api.file_objects.readers import AsyncReader as AsyncReader
from raftfs.client.api.file_objects.readers import AsyncTextReader as AsyncTextReader
