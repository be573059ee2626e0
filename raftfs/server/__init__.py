"""The server side: a node with all its components, and the frontend. Clients never import this package.

Start reading at ``node``, which assembles a node from its configuration. ``api`` serves HTTP by calling ``service``,
which builds on ``consensus`` (the log), ``state`` (the tree) and ``chunks`` (the data of large files). ``frontend``
forwards requests to the leader. ``offline`` works on the data directory of a stopped node. ``upgrade`` has the
migrations and the rules of old data formats.
"""
