"""The etcd client. Apart from the demo, this is the only package that imports etcd3 and grpc."""

import os

# gRPC's core logs handshake failures to stderr, less clearly than lockdoctor reports them. This
# must be set before grpc is imported.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
