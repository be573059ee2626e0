"""Everything that the command line presents to users and scripts: text and JSON results, error messages, exit codes,
help text, progress bars, escaped file names and suggestions. Start reading at ``output``."""
