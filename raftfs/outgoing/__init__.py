"""Requests to nodes: what clients, frontends and nodes that forward have in common.

A request goes to a node in one of two ways, whose answers have the same attributes: in a frame on a connection that
carries many (``links``), or with aiohttp (``sessions``).

``repeating`` decides what follows from an attempt: its result stands, the request is sent again, or the outcome of a
write is unknown. ``uploads`` has what a sender knows of an upload that goes on after a failure, and ``rest`` how long a
node that failed is left alone. Which node to ask next and what to do with an answer are for the callers to say: a
frontend passes bytes on, a client consumes them. What may never happen here: a write that may have been applied is sent
again without an idempotency key, or is called not applied.

``webhook`` alone goes elsewhere: it posts events to a URL, for ``raftfs watch`` and S3 endpoints.
"""
