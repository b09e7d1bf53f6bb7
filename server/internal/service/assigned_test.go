package service

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestAssignedSubscriptionReadsOnlyItsPartitions(t *testing.T) {
	type starts = map[partition.ID]record.Offset
	for name, row := range map[string]struct {
		starts  starts
		topicID string // empty: that of the topic
		rule    string
		memory  int64
		want    string // the events, or the code of the refusal
	}{
		"one partition":        {starts{1: 0}, "", "all", 1 << 20, "[b1 b2]"},
		"an offset for each":   {starts{0: 2, 1: 1}, "", "all", 1 << 20, "[b2]"},
		"unknown partition":    {starts{0: 1, 2: 0}, "", "all", 1 << 20, "[a2]"},
		"another topic's name": {starts{0: 0}, "earlier", "all", 1 << 20, "[]"},
		"no permission":        {starts{0: 0}, "", "consume topic:other", 1 << 20, string(errcode.NotAllowed)},
		"no memory":            {starts{0: 0}, "", "all", 8 << 10, string(errcode.LimitExceeded)},
	} {
		f := withTopics(t, "t partitions=2")
		for _, r := range [][2]string{{"t/0", "a1"}, {"t/0", "a2"}, {"t/1", "b1"}, {"t/1", "b2"}} {
			f.publish(r[0], r[1])
		}
		f.limitMemory(row.memory)
		a := Assigned{Topic: "t", TopicID: row.topicID, Starts: row.starts}
		if a.TopicID == "" {
			a.TopicID = f.svc.opt.Broker.Topics().Lookup([]byte("t")).Meta.ID
		}
		in := new(inbox)
		var err *errcode.Error
		in.sub, err = f.allow(row.rule).SubscribeAssigned(a, in)
		if err != nil {
			expect(t, name, err.Code, row.want)
			continue
		}
		in.sub.Start(func() {})
		expect(t, name, in.drain(), row.want)
		in.sub.Close()
		expect(t, name+": bytes after the end", f.svc.subscribed.Load()+f.svc.watchers.byName.Bytes(), "0")
	}
}
