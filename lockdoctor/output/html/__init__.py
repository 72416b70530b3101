"""HTML output: the page that `--html` writes, and the parts that `serve` and `fleet` reuse."""
