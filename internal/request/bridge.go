package request

import (
	"encoding/json"

	"github.com/trunkline-mq/trunkline/internal/request/bridging"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Requests of bridges.
type (
	// FlowState asks for the state that a topic keeps for an import or export.
	FlowState struct{ Topic, Name string }
	// StoreFlow changes that state.
	StoreFlow struct {
		Topic string
		bridging.Change
	}
	// RestoredTopics asks for the topics that an import has to complete after a restore.
	RestoredTopics struct{ Name string }
)

const flowNameBytesMax = 64

func (c subcommand) parseFlowState() (FlowState, *errcode.Error) {
	if len(c.args) != 2 {
		return FlowState{}, c.miscounted("<topic> <flow>")
	}
	return FlowState{c.args[0], c.args[1]}, nil
}

func (c subcommand) parseStoreFlow() (r StoreFlow, _ *errcode.Error) {
	if len(c.args) != 2 {
		return r, c.miscounted("<topic> <JSON without blanks>")
	}
	r.Topic = c.args[0]
	err := json.Unmarshal([]byte(c.args[1]), &r.Change)
	if err != nil {
		return r, errcode.New(errcode.BadJSON, "the JSON of BRIDGE STORE cannot be read: "+JSONFault(err), "leave this request to bridges")
	}
	if r.Name == "" || len(r.Name) > flowNameBytesMax || (r.Import == nil) == (r.Export == nil) {
		return r, badArgs(c.verb, "a flow has a name of 1 to %d bytes, and either import or export", flowNameBytesMax)
	}
	return r, nil
}
