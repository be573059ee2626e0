"""System tests that corrupt the files in a node's data directory."""
