"""HTML output: the page of `--html`, whose parts `serve` and `fleet` use too."""
