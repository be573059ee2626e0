"""Adds the dashboard's files to a frozen application."""

from pathlib import Path

_STATIC_DIRECTORY = "raftfs/server/dashboard/static"

datas = [(str(Path(__file__).parents[2] / _STATIC_DIRECTORY), _STATIC_DIRECTORY)]
