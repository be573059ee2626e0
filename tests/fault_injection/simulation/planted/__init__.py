"""Planted bugs: deliberately broken variants of raftfs components, which prove that the simulator detects violations.
Each bug removes one rule or safeguard, and a test requires that it is found within a stated number of seeds. Start
reading at ``catalog``."""
