package mirror

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

type offsets = []record.Offset

// effect is what an error means for a copy.
type effect string

const (
	proceeds effect = ""
	retries  effect = "a retry"
	stops    effect = "a stop"
	refuses  effect = "a refusal"
)

func expectEffect(t *testing.T, err error, want effect) {
	t.Helper()
	got := proceeds
	switch {
	case errors.As(err, new(StopError)):
		got = stops
	case errors.As(err, new(refusal)):
		got = refuses
	case err != nil:
		got = retries
	}
	if got != want {
		t.Errorf("got %q (%v), want %q", got, err, want)
	}
}

// newCopy returns the only log of the copy of topic t. It is verified, and ends at end.
func newCopy(found SourceLog, end record.Offset) (*CopiedLog, *mirrortest.Server) {
	server := &mirrortest.Server{Tail: mirroring.Tail{End: end, Last: end - 1}}
	from := &kafkaTopic{SourceTopic: SourceTopic{ID: "source", Logs: []SourceLog{found}, Settings: setting.Defaults()}}
	from.Rules = from
	copied := &Topic{Target: NewTarget(nats.Session{}, 0), IsSelected: true, Source: &from.SourceTopic, Checked: time.Now()}
	copied.Target.Fake = server.Send
	copied.Local = mirroring.Copy{Name: "t", ID: "copy", Partitions: 1, WriteBytes: 1 << 20, WriteOffsets: 1 << 20}
	copied.Local.State = mirroring.State{Mirror: "m", Source: "source"}
	copied.Logs = []*CopiedLog{{Topic: copied, End: end, IsVerified: true, located: time.Now()}}
	return copied.Logs[0], server
}

// compact makes the source of a log keep its tombstones for an hour.
func compact(t *testing.T, l *CopiedLog) {
	changes := []setting.KafkaChange{{Name: "cleanup.policy", Value: "compact"}, {Name: "delete.retention.ms", Value: "3600000"}}
	if fault := l.Topic.Source.Settings.ChangeKafka(changes, false, nil); fault != nil {
		t.Fatal(fault)
	}
}

// fakeSource is a kind of source that the package does not have. It is also the TopicRules of its topics.
type fakeSource struct {
	Source
	TopicRules
	topics map[string]*SourceTopic
	isSame bool
	err    error
}

func (s *fakeSource) Describe(context.Context) (map[string]*SourceTopic, error) {
	return s.topics, s.err
}
func (s *fakeSource) Verify(context.Context, *CopiedLog, mirroring.Tail) error { return s.err }
func (s *fakeSource) Continues(context.Context, *Topic) (bool, error)          { return s.isSame, s.err }
