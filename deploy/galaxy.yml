---
namespace: raftfs
name: cluster
version: 0.8.0
description: Playbooks that install and maintain a raftfs cluster
readme: README.md
authors: [raftfs]
license: [Apache-2.0]
tags: [infrastructure, linux, storage]
build_ignore:
  # An administrator's checkout has secrets and wheels.
  - inventories
  - "*pki"
  - "*.key"
  - "*.token"
  - wheels
  - "*.tar.gz"
  - .ansible*
  - ansible.cfg
  # Other ways to deploy.
  - client
  - containers
  - debian
  - example-3
  - helm
  # What `make wheels` builds the hosts' Python from.
  - python
