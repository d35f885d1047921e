// Command releases is the official server of a release of etcd, built from the official module. Each file VERSION.mod
// pins one release: go build -modfile=VERSION.mod.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	etcdmain.Main(os.Args)
}
