//go:build gofail

package main

// The robustness suite skips a cluster unless every member answers at gofail's port. This server lists no
// failpoints there, so the suite draws those that need none, such as kills and partitions.
import _ "go.etcd.io/gofail/runtime"
