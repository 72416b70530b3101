"""Everything that writes to etcd: plans, guarded writes, and the journal that records them."""
