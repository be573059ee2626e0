apiVersion: v2
name: raftfs
description: A Raft-replicated, strongly consistent file store with S3, WebDAV and an HTTP API
type: application
version: 0.8.0
appVersion: "0.8.0"
kubeVersion: ">=1.27.0-0"
keywords: [storage, s3, webdav, raft]
