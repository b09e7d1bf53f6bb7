package sourcing

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/transform"
)

func TestConvertKeepsKeysAndAllocatesNothing(t *testing.T) {
	header := func(key, value string) record.Header { return record.Header{Key: []byte(key), Value: []byte(value)} }
	source := setting.Source{Name: "A", Transforms: []setting.Transform{{Source: "*.x", Destination: "b.{{left(1, 1)}}"}}}
	last, _ := transform.New("b.t", "c")
	m, _ := newMapping(&source, last)
	for name, c := range map[string]struct {
		isRecording bool
		record      record.Record
		want        string
	}{
		"a subject": {true, record.Record{Key: []byte("a.x"), Headers: []record.Header{header("Nats-Batch-Id", "1"), header("Nats-Subject", "a.x")}},
			"b.a [{Nats-Stream-Source A 7 *.x b.{{left(1, 1)}} a.x} {Nats-Subject b.a}]"},
		"a topic": {false, record.Record{Key: []byte("k"), Headers: []record.Header{header("Nats-Subject", "a.x")}},
			"k [{Nats-Subject a.x} {Nats-Stream-Source A 7 *.x b.{{left(1, 1)}} t.x} {Nats-Subject c}]"},
		"a wildcard": {true, record.Record{Key: []byte("*.x"), Headers: []record.Header{header("Nats-Subject", "*.x")}},
			"*.x [{Nats-Stream-Source A 7 *.x b.{{left(1, 1)}} *.x} {Nats-Subject *.x}]"},
	} {
		to := converter{mapping: &m, topic: []byte("t.x"), isRecording: c.isRecording}
		r := to.convert(&c.record, 7, 1)
		if got := fmt.Sprintf("%s %s", r.Key, r.Headers); got != c.want {
			t.Errorf("%s: got %s", name, got)
		}
		if sequence, ok := m.sequenceIn(r); !ok || sequence != 7 {
			t.Errorf("%s: the sequence is %d", name, sequence)
		}
		if n := testing.AllocsPerRun(10, func() { to.convert(&c.record, 7, 1) }); n > 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}
