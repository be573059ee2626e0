"""Starts uWSGI, whose extension module ``python -m`` cannot run."""

import pyuwsgi

pyuwsgi.run()
