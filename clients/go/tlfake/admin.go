package tlfake

import (
	"encoding/json"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// admin handles the verbs that show or change topics, groups, brokers and bridges.
func (c *conn) admin(cmd *line.Command) {
	r, err := command.ParseAdmin(cmd)
	var result any
	if err == nil {
		result, err = c.carryOut(r)
	}
	if err != nil {
		c.fail(cmd, err)
	} else if detail, ok := result.(string); ok {
		c.say(func(dst []byte) []byte { return line.AppendOK(dst, detail) })
	} else {
		text, _ := json.Marshal(result) // cannot fail for the types of package answer
		c.say(func(dst []byte) []byte { return line.AppendData(dst, text) })
	}
}

// carryOut returns the result of a request: a string for +OK, or a value for DATA.
func (c *conn) carryOut(r any) (any, *errcode.Error) {
	s := c.server
	switch r := r.(type) {
	case request.CreateTopic:
		_, err := s.createLocked(r)
		return r.Name, err
	case request.AlterTopic:
		return r.Name, s.alterLocked(r)
	case request.TrimTopic:
		return c.trimTopic(r.To)
	case request.CompactTopic:
		return nil, errNoCompaction()
	case request.DeleteTopic:
		return r.Name, s.deleteLocked(r.Name)
	case request.ListTopics:
		return c.listTopics(), nil
	case request.TopicInfo:
		return c.topicInfo(r.Name)
	case request.Metadata:
		return c.metadata(r.Topics), nil
	case request.Offsets:
		return c.offsets(r.At)
	case request.CreateGroup:
		return r.Name, c.createGroup(r)
	case request.AlterGroup:
		return r.Name, c.alterGroup(r)
	case request.DeleteGroup:
		return r.Name, c.deleteGroup(r)
	case request.Seek:
		return c.seekGroup(r)
	case request.Redrive:
		return c.redrive(r)
	case request.ListGroups:
		return c.listGroups(), nil
	case request.GroupInfo:
		return c.groupInfo(r.Name)
	case request.GroupLag:
		return c.groupLag(r.Name)
	case request.Committed:
		return c.committed(r)
	case request.RestoreGroups: // nothing can damage these groups
		return nil, errcode.New(errcode.BadArgs, "the consumer groups are in service; there is nothing to restore", "use GROUP SEEK to reset offsets")
	case request.ClusterInfo:
		return c.clusterInfo(), nil
	case request.Elect:
		return nil, c.refuseElection(r.Election)
	case request.ListBridges:
		return answer.Bridges{Bridges: []answer.Bridge{}}, nil
	case request.BridgeInfo:
		return nil, errcode.New(errcode.UnknownBridge, "there is no bridge "+errcode.Clip(r.Name), "BRIDGE LIST shows the bridges")
	}
	return nil, notOffered("this request")
}

func notOffered(what string) *errcode.Error {
	return errcode.New(errcode.NotSupported, "this server does not support "+what, "it is a fake one, for tests")
}
