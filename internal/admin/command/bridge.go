package command

import (
	"encoding/json"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

const flowNameBytesMax = 64

func (c subcommand) parseFlowState() (request.FlowState, *errcode.Error) {
	if len(c.args) != 2 {
		return request.FlowState{}, c.miscounted("<topic> <flow>")
	}
	return request.FlowState{Topic: c.args[0], Name: c.args[1]}, nil
}

func (c subcommand) parseStoreFlow() (r request.StoreFlow, _ *errcode.Error) {
	if len(c.args) != 2 {
		return r, c.miscounted("<topic> <JSON without spaces>")
	}
	r.Topic = c.args[0]
	err := json.Unmarshal([]byte(c.args[1]), &r.Change)
	if err != nil {
		return r, errcode.New(errcode.BadJSON, "the JSON of BRIDGE STORE cannot be read: "+request.JSONFault(err), "leave this request to bridges")
	}
	if r.Name == "" || len(r.Name) > flowNameBytesMax || (r.Import == nil) == (r.Export == nil) {
		return r, badArgs(c.verb, "a flow has a name of 1 to %d bytes, and either import or export", flowNameBytesMax)
	}
	return r, nil
}
