"""Tests of a node's HTTP API, with real sockets, a real service and the in-memory log."""
