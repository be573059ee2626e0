"""The client on Python for Windows, under Wine. Start reading at ``__main__``."""
