# Traefik in front of `lockdoctor serve`, for a whole host and under a path. Keep one of the two.
# Copy it to the directory of Traefik's file provider (--providers.file.directory). The entry point `websecure` is that of
# port 443. The server is started with
#   lockdoctor serve /my-lock/ --public-url https://locks.example.org/
#   lockdoctor serve /my-lock/ --public-url https://ops.example.org/etcd-locks/
http:
  routers:
    lockdoctor-host:
      entryPoints: [websecure]
      rule: Host(`locks.example.org`)
      service: lockdoctor
      tls: {}
    lockdoctor-path:
      entryPoints: [websecure]
      rule: Host(`ops.example.org`) && PathPrefix(`/etcd-locks`)
      service: lockdoctor
      tls: {}
  services:
    lockdoctor:
      loadBalancer:
        servers:
          - url: http://127.0.0.1:9817
