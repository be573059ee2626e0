---
argument_specs:
  main:
    short_description: A frontend of a raftfs cluster
    description:
      - Configures the frontend, after the tasks `install` of the role raftfs. It knows all members of raftfs_nodes.
      - The variables of the role raftfs that are not about a node (cluster, release, TLS) count here, too.
    options:
      raftfs_frontend_port:
        type: int
        default: 7400
        description: Port on which it listens.
      raftfs_frontend_listen:
        type: str
        default: "{{ raftfs_address }}"
        description: Address on which it listens.
      raftfs_frontend_public_url:
        type: str
        default: ""
        description: Where a reverse proxy shows the frontends, as https://files.example.org/store (docs/operations/reverse-proxy.md). Empty = nowhere.
      raftfs_frontend_trusted_proxies:
        type: list
        elements: str
        default: []
        description: IP addresses and networks of reverse proxies that the frontends believe when they name the client.
      raftfs_frontend_settings:
        type: dict
        default: {}
        description: More keys for frontend.toml (docs/reference/configuration.md), as log_level.
