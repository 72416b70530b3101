"""Read etcd's old revisions, for the holds and waiters from before the scan began."""
