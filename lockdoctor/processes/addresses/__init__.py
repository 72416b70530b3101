"""The client address behind a lease, from --pcap and --etcd-log."""
