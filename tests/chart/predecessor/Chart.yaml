apiVersion: v2
name: etcd
description: Stands in for Bitnami's chart, whose image is needed to run it. It has the same names, ports, selector, volumes and secrets.
version: 1.0.0
