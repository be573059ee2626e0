"""Benchmarks that compare raftfs with other stores on one machine. See README.md, and start reading at ``sets``."""
