entryPoints:
  websecure:
    address: ":443"
    http:
      tls: {}
      sanitizePath: false  # pass paths unchanged
    transport:
      respondingTimeouts:
        readTimeout: 24h   # for a whole request; the default ends an upload after 60 seconds
providers:
  file: {filename: /etc/traefik/raftfs.yml}
