// Package admin shows and changes topics, partitions, groups and plugins. It serves every protocol: functions take
// plain arguments, and return data that can be encoded as JSON or an *errcode.Error.
package admin

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectindex"
)

// Service runs the commands of one broker. It is safe for concurrent use, and its fields must not change.
type Service struct {
	Broker     *broker.Broker
	Subjects   *subjectindex.Set // finds the records of recorded subjects
	BrokerID   int
	Cluster    string
	Live       []string // patterns of subjects that are never topics
	PayloadMax int      // bytes of the largest payload that clients can send
	// ListBridges returns the status of each bridge; nil: there are none.
	ListBridges func(context.Context) []bridge.Status
}

// UnknownTopic returns the error for a topic that does not exist.
func UnknownTopic(name []byte) *errcode.Error {
	return errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s does not exist", clip(name)),
		"create it with TOPIC CREATE, or look with TOPIC LIST")
}

// unknownTopic also recognizes the subjects that a topic records.
func (s *Service) unknownTopic(name []byte) *errcode.Error {
	if t, _ := s.Broker.Recorder(name); t != nil {
		return errcode.New(errcode.UnknownTopic, fmt.Sprintf("%s is a subject that topic %s records", clip(name), t.Meta.Name), "name the topic; GET and SUB also read single subjects")
	}
	return UnknownTopic(name)
}

// clip limits how much of a client's input is repeated in an error.
func clip[T string | []byte](s T) T { return s[:min(len(s), 64)] }
