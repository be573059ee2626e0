# Three nodes and a frontend on one host, for evaluation and development. This setup does not survive the loss of the
# host or its disk. docs/operations/containers.md shows how to create the certificates in ./certs.
name: raftfs

x-server: &server
  image: raftfs
  build:
    context: ../..
    dockerfile: deploy/containers/Containerfile
  read_only: true # so each server gets an anonymous volume at /var/tmp, for the data of slow clients
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 30s
  # Restarts are limited because container engines cannot exclude the exit codes that need an operator: 2, 8, 9 and 74
  # (docs/operations/troubleshooting.md).
  restart: on-failure:5
  ulimits:
    nofile: 65536

x-health: &health
  RAFTFS_CA: /etc/raftfs/tls/ca.crt

services:
  n1:
    <<: *server
    environment:
      <<: *health
      RAFTFS_HEALTH_URL: https://localhost:7401/livez
    volumes:
      - n1:/var/lib/raftfs
      - /var/tmp
      - ./n1.toml:/etc/raftfs/node.toml:ro
      - ./certs/ca.crt:/etc/raftfs/tls/ca.crt:ro
      - ./certs/n1.crt:/etc/raftfs/tls/node.crt:ro
      - ./certs/n1.key:/etc/raftfs/tls/node.key:ro

  n2:
    <<: *server
    environment:
      <<: *health
      RAFTFS_HEALTH_URL: https://localhost:7401/livez
    volumes:
      - n2:/var/lib/raftfs
      - /var/tmp
      - ./n2.toml:/etc/raftfs/node.toml:ro
      - ./certs/ca.crt:/etc/raftfs/tls/ca.crt:ro
      - ./certs/n2.crt:/etc/raftfs/tls/node.crt:ro
      - ./certs/n2.key:/etc/raftfs/tls/node.key:ro

  n3:
    <<: *server
    environment:
      <<: *health
      RAFTFS_HEALTH_URL: https://localhost:7401/livez
    volumes:
      - n3:/var/lib/raftfs
      - /var/tmp
      - ./n3.toml:/etc/raftfs/node.toml:ro
      - ./certs/ca.crt:/etc/raftfs/tls/ca.crt:ro
      - ./certs/n3.crt:/etc/raftfs/tls/node.crt:ro
      - ./certs/n3.key:/etc/raftfs/tls/node.key:ro

  frontend:
    <<: *server
    command: ["frontend", "run", "--config", "/etc/raftfs/frontend.toml"]
    environment:
      <<: *health
      RAFTFS_HEALTH_URL: https://localhost:7400/livez
      RAFTFS_WORKERS: "2" # by default, each server would size itself for the whole host
    ports:
      - "127.0.0.1:7400:7400"
    volumes:
      - /var/tmp
      - ./frontend.toml:/etc/raftfs/frontend.toml:ro
      - ./certs/ca.crt:/etc/raftfs/tls/ca.crt:ro
      - ./certs/frontend.crt:/etc/raftfs/tls/frontend.crt:ro
      - ./certs/frontend.key:/etc/raftfs/tls/frontend.key:ro

  # Creates the buckets and keys of store.toml, and exits:
  #   docker compose run --rm apply
  apply:
    <<: *server
    profiles: [apply]
    command: ["apply", "/etc/raftfs/store.toml", "--wait=300"]
    environment:
      <<: *health
      RAFTFS_ENDPOINTS: https://frontend:7400
      RAFTFS_TOKEN: "@/etc/raftfs/s3.token"
      RAFTFS_S3_SECRET: ${RAFTFS_S3_SECRET:-}
    healthcheck:
      disable: true
    volumes:
      - ./store.toml:/etc/raftfs/store.toml:ro
      - ./s3.token:/etc/raftfs/s3.token:ro
      - ./certs/ca.crt:/etc/raftfs/tls/ca.crt:ro

  # Optional S3 gateway. Create its token (see docs/operations/containers.md), then run:
  #   docker compose --profile s3 up --detach
  s3:
    <<: *server
    profiles: [s3]
    command:
      - s3
      - run
      - --listen=0.0.0.0:7410
      - --tls-cert=/etc/raftfs/tls/s3.crt
      - --tls-key=/etc/raftfs/tls/s3.key
      - --endpoint=https://frontend:7400
      - --token=@/etc/raftfs/s3.token
    environment:
      <<: *health
      RAFTFS_HEALTH_URL: https://localhost:7410/livez
      RAFTFS_WORKERS: "2"
    ports:
      - "127.0.0.1:7410:7410"
    volumes:
      - /var/tmp
      - ./s3.token:/etc/raftfs/s3.token:ro
      - ./certs/ca.crt:/etc/raftfs/tls/ca.crt:ro
      - ./certs/s3.crt:/etc/raftfs/tls/s3.crt:ro
      - ./certs/s3.key:/etc/raftfs/tls/s3.key:ro

volumes:
  n1: {}
  n2: {}
  n3: {}
