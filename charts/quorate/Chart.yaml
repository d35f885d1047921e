apiVersion: v2
name: quorate
description: A cluster that is compatible with etcd, and that grows, shrinks and heals without shell scripts.
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.25.0-0"
keywords: [etcd, key-value, raft]
