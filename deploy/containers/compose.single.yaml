# One container with S3, the HTTP API and the dashboard, to run next to an application. Other services reach it at
# http://raftfs:7410, and can wait for its buckets with `depends_on: {raftfs: {condition: service_healthy}}`.
name: raftfs-single

services:
  raftfs:
    image: raftfs
    build:
      context: ../..
      dockerfile: deploy/containers/Containerfile
    environment:
      RAFTFS_S3_KEY: ${RAFTFS_S3_KEY:?choose an access key ID}
      RAFTFS_S3_SECRET: ${RAFTFS_S3_SECRET:?choose a secret of at least 8 characters}
      RAFTFS_BUCKETS: uploads,logs
      RAFTFS_WORKERS: "0" # S3 worker processes; with 0, the number follows the container's CPU and memory limits
    ports:
      - "127.0.0.1:7400:7400" # HTTP API and dashboard
      - "127.0.0.1:7410:7410" # S3
    volumes:
      - data:/var/lib/raftfs
      - /var/tmp # for the data of slow clients
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 30s
    restart: on-failure:5

volumes:
  data: {}
