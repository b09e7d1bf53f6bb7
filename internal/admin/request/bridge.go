package request

import (
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
)

// Requests of bridges.
type (
	// FlowState asks for the state that a topic keeps for an import or export.
	FlowState struct {
		Returns[bridging.State]
		Topic, Name string
	}
	// StoreFlow changes that state.
	StoreFlow struct {
		Returns[bridging.State]
		Topic string
		bridging.Change
	}
	// RestoredTopics asks for the topics that an import has to complete after a restore.
	RestoredTopics struct {
		Returns[bridging.Restored]
		Name string
	}
)
