// Command trunkline-plugin-objects-flat is an object store for Trunkline. It keeps all objects in one local folder.
//
// It is an example: replace the four methods of its store by calls to your backend.
package main

import (
	"os"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/plugins/sdk"
)

const (
	name    = "flat"
	version = "1.0.0"
)

// config holds the operator's settings.
type config struct {
	Folder string `json:"folder"` // all brokers need the same one, so the default suits only a single server
}

func main() {
	conf := config{Folder: filepath.Join(sdk.DataDir(), "objects-"+name)}
	sdk.Serve(sdk.Plugin{
		Kind: sdk.KindObjects, Name: name, Version: version,
		Config: &conf,
		Setup: func(p *sdk.Plugin) error { // it must not wait for a remote backend
			p.Objects = store{conf.Folder}
			return os.MkdirAll(conf.Folder, 0o750)
		},
	})
}
