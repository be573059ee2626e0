"""The client's HTTP layer: it encodes requests, chooses an endpoint or a member, limits connections, retries until the
deadline, resumes transfers, and turns responses into models and errors. Start reading at ``transport``,
which sends one caller's ``credentials`` over a ``channel``."""
