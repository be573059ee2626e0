"""Access control in the HTTP API: authentication of every request, the routes that manage tokens and shares, and the
pages and passwords of share links. The service enforces permissions on paths. Start reading at ``authentication``."""
