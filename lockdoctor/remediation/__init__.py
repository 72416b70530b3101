"""All that acts on etcd: plans, guarded writes, their journal, and their undoing."""
