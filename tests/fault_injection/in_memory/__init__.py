"""In-memory test doubles for single-process tests. ``fakes`` replaces consensus, transport, clock and volume for tests
of the service layer. ``cluster`` runs real HTTP servers on these fakes. ``virtual_time`` provides a scripted clock and
network for tests of Raft. Start reading at ``fakes``."""
