"""Admission control, which every server applies to each request before it reads the body or does any work.

Requests of similar cost form a class (``policy``). A server works on only as many requests of a class as it has
completed in the last second (``window``). The others wait in that class's queue, where their owners take turns
(``class_queue``). A burst waits until it is served. If the expected wait (``wait_estimator``) is too long and still
rising, the waiting requests are rejected. ``controller`` bounds all queues together. docs/design/overload.md gives the
reasons.
"""
