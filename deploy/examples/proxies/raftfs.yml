http:
  routers:
    files:
      rule: Host(`files.example.org`) && PathRegexp(`^/store(/|$)`)
      middlewares: [add-slash]
      service: frontend
    s3:
      rule: Host(`s3.example.org`)
      service: s3
    s3-identity:  # or Traefik decompresses objects that are stored with gzip
      rule: Host(`s3.example.org`) && !HeaderRegexp(`Accept-Encoding`, `.`)
      middlewares: [identity]
      service: s3
  middlewares:
    identity:
      headers: {customRequestHeaders: {Accept-Encoding: identity}}
    add-slash:
      redirectRegex: {regex: "^(https://[^/]+/store)$", replacement: "${1}/"}
  services:
    frontend:
      loadBalancer:
        servers: [{url: "http://127.0.0.1:7400"}]
    s3:
      loadBalancer:
        passHostHeader: true  # the default, which signatures need
        servers: [{url: "http://127.0.0.1:7410"}]
tls:
  certificates:
    - {certFile: /etc/ssl/files.example.org.crt, keyFile: /etc/ssl/files.example.org.key}
    - {certFile: /etc/ssl/s3.example.org.crt, keyFile: /etc/ssl/s3.example.org.key}
