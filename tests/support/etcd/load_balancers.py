"""Runs nginx or HAProxy in front of an etcd server, with a short idle stream timeout."""

import socket
import subprocess
from contextlib import contextmanager

from lockdoctor.etcd.local_server import LOOPBACK, reserve_port
from tests.support.lock_clients import eventually
from tests.support.programs import installed

NGINX = """
daemon off;
master_process off;
pid {directory}/nginx.pid;
events {{}}
http {{
  access_log off;
  client_body_temp_path {directory}; proxy_temp_path {directory}; fastcgi_temp_path {directory};
  uwsgi_temp_path {directory}; scgi_temp_path {directory};
  server {{
    listen {address} http2;
    location / {{ grpc_pass grpc://{etcd}; grpc_read_timeout {timeout_s}s; }}
  }}
}}
"""

HAPROXY = """
global
  maxconn 100
listen etcd
  mode http
  timeout connect 20s
  timeout client 60s
  timeout server {timeout_s}s
  bind {address} proto h2
  server member {etcd} proto h2
"""

BALANCERS = {
    "nginx": (NGINX, "nginx-light", ["-e", "stderr", "-c"]),
    "haproxy": (HAPROXY, "haproxy", ["-db", "-f"]),
}


@contextmanager
def load_balancer(name, etcd, directory, timeout_s):
    """Start a load balancer, and yield its address."""
    template, package, flags = BALANCERS[name]
    port = reserve_port()
    address = f"{LOOPBACK}:{port}"
    config = directory / f"{name}.conf"
    config.write_text(
        template.format(
            directory=directory, address=address, etcd=etcd.address, timeout_s=timeout_s
        )
    )

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex((LOOPBACK, port)) == 0

    with subprocess.Popen([installed(name, package), *flags, config]) as process:
        try:
            eventually(is_listening, within_s=20)
            yield address
        finally:
            process.kill()
