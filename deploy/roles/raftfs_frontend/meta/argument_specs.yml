---
argument_specs:
  main:
    short_description: A frontend of a raftfs cluster
    description:
      - Configures the frontend to connect to all members in raftfs_nodes. Run the `install` tasks of the raftfs role
        first.
      - The cluster, release and TLS variables of the raftfs role also apply.
    options:
      raftfs_frontend_port:
        type: int
        default: 7400
        description: Port that the frontend listens on.
      raftfs_frontend_listen:
        type: str
        description: Address that the frontend listens on. By default, raftfs_listen applies.
      raftfs_frontend_public_url:
        type: str
        default: ""
        description: >-
          Public URL of the frontends behind a reverse proxy, such as https://files.example.org/store
          (docs/operations/reverse-proxy.md). Leave it empty if there is no proxy.
      raftfs_frontend_trusted_proxies:
        type: list
        elements: str
        default: []
        description: >-
          IP addresses and networks of reverse proxies that the frontends trust to report the client's address.
      raftfs_frontend_workers:
        type: int
        default: 0
        description: Number of worker processes of the frontend, at most 64. With 0, it follows the host's cores and memory.
      raftfs_frontend_settings:
        type: dict
        default: {}
        description: Additional settings for frontend.toml, such as log_level (docs/reference/configuration.md).
