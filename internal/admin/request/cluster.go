package request

import (
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Requests that show or change brokers, plugins and bridges.
type (
	// ClusterInfo asks for the brokers, and for the partitions that lack replicas.
	ClusterInfo struct {
		Returns[answer.Cluster]
	}
	// ListClients asks for the connections of all brokers.
	ListClients struct {
		Returns[answer.Connections]
	}
	// CheckProviders asks whether each broker can use its identity providers.
	CheckProviders struct {
		Returns[answer.Providers]
	}
	// CheckSchemas asks whether this broker can use its schema registry.
	CheckSchemas struct {
		Returns[answer.SchemaRegistry]
	}
	// Elect gives a partition a leader that is not in sync.
	Elect struct {
		Returns[answer.Election]
		address.Election
	}
	// Confirm lets retention continue after a recovery of the metadata.
	Confirm struct {
		Returns[answer.Confirmation]
	}
	// ListPlugins asks for all plugins of a broker, which may be AnyBroker.
	ListPlugins struct {
		Returns[answer.Plugins]
		Broker int32
	}
	// PluginInfo asks for one of them.
	PluginInfo struct {
		Returns[answer.Plugin]
		Plugin
		Broker int32
	}
	// ReloadPlugin replaces the process of a plugin.
	ReloadPlugin struct {
		Returns[Name]
		Plugin
		Broker        int32
		AcceptReorder bool // a new configuration of a partitioner may move keys
	}
	// ListBridges asks for all bridges.
	ListBridges struct {
		Returns[answer.Bridges]
	}
	// BridgeInfo asks for one bridge.
	BridgeInfo struct {
		Returns[answer.Bridge]
		Name string
	}
)

// Plugin names a plugin.
type Plugin struct{ Kind, Name string }

func (p Plugin) String() string { return p.Kind + "/" + p.Name }
