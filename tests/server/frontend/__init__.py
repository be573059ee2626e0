"""Tests of forwarding over real sockets, with in-process nodes and scripted nodes that misbehave."""
