"""The one reader for input files, safe writes of output files, and where the history is."""
