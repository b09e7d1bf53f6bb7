package request

import (
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// Requests that show or change brokers, plugins and bridges.
type (
	// ClusterInfo asks for the brokers, and for the partitions that lack replicas.
	ClusterInfo struct{}
	// ListClients asks for the connections of all brokers.
	ListClients struct{}
	// Elect gives a partition a leader that is not in sync.
	Elect struct{ address.Election }
	// Confirm lets retention continue after a recovery of the metadata.
	Confirm struct{}
	// ListPlugins asks for all plugins of a broker, which may be AnyBroker.
	ListPlugins struct{ Broker int32 }
	// PluginInfo asks for one of them.
	PluginInfo struct {
		Plugin
		Broker int32
	}
	// ReloadPlugin replaces the process of a plugin.
	ReloadPlugin PluginInfo
	// ListBridges asks for all bridges.
	ListBridges struct{}
	// BridgeInfo asks for one bridge.
	BridgeInfo struct{ Name string }
)

// Plugin names a plugin.
type Plugin struct{ Kind, Name string }

func (p Plugin) String() string { return p.Kind + "/" + p.Name }
