"""The programs that wrote the recorded test data, kept to show what it contains and as a model for the next format.

Run a recorder on the commit of the release whose behavior it records. Never record again to make a test pass.
"""
