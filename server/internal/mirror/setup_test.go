package mirror

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

type offsets = []record.Offset

var errInjected = errors.New("injected failure")

// runRows runs a subtest for each row of a table.
func runRows[Row any](t *testing.T, rows map[string]Row, test func(*testing.T, Row)) {
	for name, row := range rows {
		t.Run(name, func(t *testing.T) { test(t, row) })
	}
}

// expect compares two values as they are printed.
func expect(t *testing.T, what string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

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
	case errors.As(err, new(stopError)):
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

// fakeServer records the steps of a mirror.
type fakeServer struct {
	refused string // this step fails
	tail    mirroring.Tail
	copies  []mirroring.Copy

	written []string // for each batch, its kind and its offsets as "from-to"
	start   record.Offset
	removed offsetrange.List
	topic   mirroring.Topic
	groups  mirroring.Groups
}

func (s *fakeServer) send(_ context.Context, _ *connection, word string, body []byte) ([]byte, error) {
	switch word {
	case s.refused:
		return nil, errInjected
	case mirroring.StepTail:
		return json.Marshal(s.tail)
	case mirroring.StepList:
		return json.Marshal(s.copies)
	case mirroring.StepGroups:
		return []byte("[]"), json.Unmarshal(body, &s.groups)
	case mirroring.StepTopic:
		if err := json.Unmarshal(body, &s.topic); err != nil {
			return nil, err
		}
		return json.Marshal(mirroring.Copy{Name: s.topic.Name, ID: "copy", Partitions: s.topic.Partitions, State: s.topic.State})
	case mirroring.StepRemove:
		var r mirroring.Removal
		err := json.Unmarshal(body, &r)
		s.start = r.Start
		s.removed = offsetrange.List(r.Removed)
		return nil, err
	}
	line, batches, _ := bytes.Cut(body, []byte("\n"))
	for b := record.Batch(batches); len(b) > 0; b = b[b.Size():] {
		kind := "data"
		if b.Count() == 0 {
			kind = "gap"
		} else if b.Control() {
			kind = "marker"
		}
		s.written = append(s.written, fmt.Sprintf("%s %d-%d", kind, b.BaseOffset(), b.NextOffset()))
	}
	var head backup.RestoreWrite
	err := json.Unmarshal(line, &head)
	s.start = head.Start
	return nil, err
}

func (s *fakeServer) batches() string { return strings.Join(s.written, ", ") }

func (s *fakeServer) committed() (all offsets) {
	for _, g := range s.groups.Groups {
		for _, p := range g.State.Positions {
			all = append(all, p.Next)
		}
	}
	return all
}

// newCopy returns the only log of the copy of topic t. It is verified, and ends at end.
func newCopy(found sourceLog, end record.Offset) (*copiedLog, *fakeServer) {
	server := &fakeServer{tail: mirroring.Tail{End: end, Last: end - 1}}
	from := &kafkaTopic{sourceTopic: sourceTopic{id: "source", logs: []sourceLog{found}, settings: setting.Defaults()}}
	from.rules = from
	copied := &topic{target: newTarget(nats.Session{}, 0), isSelected: true, source: &from.sourceTopic, checked: time.Now()}
	copied.target.send = server.send
	copied.local = mirroring.Copy{Name: "t", ID: "copy", Partitions: 1, WriteBytes: 1 << 20, WriteOffsets: 1 << 20}
	copied.local.State = mirroring.State{Mirror: "m", Source: "source"}
	copied.logs = []*copiedLog{{topic: copied, end: end, isVerified: true, located: time.Now()}}
	return copied.logs[0], server
}

// compact makes the source of a log keep its tombstones for an hour.
func compact(t *testing.T, l *copiedLog) {
	changes := []setting.KafkaChange{{Name: "cleanup.policy", Value: "compact"}, {Name: "delete.retention.ms", Value: "3600000"}}
	if fault := l.topic.source.settings.ChangeKafka(changes, false, nil); fault != nil {
		t.Fatal(fault)
	}
}

// fakeSource is a kind of source that the package does not have. It is also the topicRules of its topics.
type fakeSource struct {
	source
	topicRules
	topics map[string]*sourceTopic
	isSame bool
	err    error
}

func (s *fakeSource) describe(context.Context) (map[string]*sourceTopic, error) {
	return s.topics, s.err
}
func (s *fakeSource) verify(context.Context, *copiedLog, mirroring.Tail) error { return s.err }
func (s *fakeSource) continues(context.Context, *topic) (bool, error)          { return s.isSame, s.err }
