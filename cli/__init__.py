"""The ``raftfs`` command: turns arguments into client library calls, and prints text or JSON. Server code is imported
only by commands that need it, so that ``raftfs ls`` starts quickly. Start reading at ``main``, then ``dispatch``.

These must never happen: a traceback for a user error or a network failure, an error that does not say what to do next,
exit code 0 after a failure, and human-readable messages on standard output, which scripts parse.
"""
