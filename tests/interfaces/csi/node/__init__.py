"""Tests of the node plugin and the mounter."""
