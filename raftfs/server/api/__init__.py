"""The HTTP API of a node: translates requests into calls of ``raftfs.server.service``, and results into responses.

The routes are in ``files``, ``cluster`` and ``access``, and their shared parsers in ``protocol``. File content is
streamed with backpressure. A node that is not the leader forwards writes through ``raftfs.server.frontend``. This
package must never make decisions about files (the service does), ignore an unknown parameter or a precondition, or let
an incomplete response look complete. Start reading at ``app``.
"""

from raftfs.server.api.app import NodeApp

__all__ = ["NodeApp"]
