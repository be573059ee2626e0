"""The ``raftfs`` command: ``commands`` turn ``arguments`` into client library calls, ``terminal`` prints the results,
and ``process`` runs servers. Server code is imported only by commands that need it, so that ``raftfs ls`` starts
quickly. Start reading at ``main``, then ``dispatch``.

These must never happen: a traceback for a user error or a network failure, an error that does not say what to do next,
exit code 0 after a failure, and human-readable messages on standard output, which scripts parse.
"""
