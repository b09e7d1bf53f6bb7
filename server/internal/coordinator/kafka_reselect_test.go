package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// forbiddenTopics is a Subscriber after its user has lost all permissions.
type forbiddenTopics struct{}

func (forbiddenTopics) Selection() Selection { return Selection{1, 2} }

func (forbiddenTopics) SelectTopics(string, []string, string) ([]string, *errcode.Error) {
	return nil, nil
}

func TestHeartbeatResolvesSubscriptionAgainAfterRulesChange(t *testing.T) {
	runRows(t, map[string]string{"names": "", "regular expression": "t.*"}, func(f *fixture, regex string) {
		r := Heartbeat{Member: "m", User: "ann", Epoch: group.Generation(f.joinConsumer()), Regex: &regex}
		for _, from := range []Subscriber{namedTopics{}, forbiddenTopics{}} {
			got, fault := f.c.ConsumerHeartbeat(f.Context(), groupName, r, from)
			f.must(fault)
			r.Epoch = got.Epoch
			f.expect("reads the topic", f.c.Reads(&f.topic.Topic), from == namedTopics{})
		}
	})
}
