"""Tests of the service layer: three in-process services with real chunk stores and states, a fake log and network."""
