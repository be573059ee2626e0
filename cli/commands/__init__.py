"""The subcommands of ``raftfs``, grouped into ``files``, ``watch``, ``admin`` and ``servers``. The docstring of a
command function is its ``--help`` text. Start reading at ``files.transfer``, which defines put and get."""
