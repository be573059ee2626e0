"""Declarative set-up of a store: the apply file, the code that makes a cluster match it, and the server of ``raftfs
serve``, which does so at each start. Nothing here may remove what a file does not mention, or print a secret."""
