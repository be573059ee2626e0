"""``raftfs.Node``: a node that lives and dies with an application. It must never outlive the application, and no fork
of the application may keep its lock or its ports, or stop it.

Start reading at ``node``. ``with`` runs the node in a child process (``supervisor``, ``child`` and their ``messages``),
and ``async with`` on the application's event loop (``in_process``). See docs/design/embedding.md.
"""
