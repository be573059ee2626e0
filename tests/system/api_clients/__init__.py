"""The HTTP API as other people's programs use it: generated clients, and a web page on another origin."""
