"""One module for each command under test. The parent package describes what a scenario provides."""
