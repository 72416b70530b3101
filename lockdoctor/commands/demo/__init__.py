"""The `demo` command: a throwaway etcd with a deliberately leaked lock."""
