// Command other is the etcd store as a third party would ship it. Its configuration has the plugin's name.
package main

import (
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
)

func main() {
	var config struct {
		Name string `json:"name"`
		etcd.Options
	}
	if err := sdk.Config(&config); err != nil {
		sdk.Fatal(err)
	}
	config.Logger = sdk.Logger()
	store, err := etcd.Open(config.Options)
	if err != nil {
		sdk.Fatal(err)
	}
	sdk.Serve(sdk.Plugin{Kind: sdk.KindMetadata, Name: config.Name, Version: "7.7.7", Metadata: store})
}
