"""Read and watch the keys under a prefix, and the keys around them."""
