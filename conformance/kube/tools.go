// Package kube names what the storage tests of Kubernetes import, so that they can be built from here.
package kube

import (
	_ "k8s.io/apiserver/pkg/storage/etcd3/testserver"
)
