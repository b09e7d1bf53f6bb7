package fetch

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestMoveToCannotUndoConcurrentChange(t *testing.T) {
	for _, row := range []struct {
		name   string
		change func(*Fetcher, string)
		want   record.Offset
	}{
		{"pause", func(f *Fetcher, topic string) { f.Pause(topic, 0, true) }, 3},
		{"seek", func(f *Fetcher, topic string) { f.Seek(topic, map[partition.ID]record.Offset{0: 1}) }, 1},
	} {
		f := stoppedRequester(0).Fetcher
		p := f.partitions[0]
		c := &Chunk{partition: p, epoch: p.epoch.Load(), position: p.position}
		if !c.MoveTo(3) {
			t.Fatalf("%s: a current chunk is refused", row.name)
		}
		row.change(f, p.topic)
		if moved := c.MoveTo(4); moved || f.States()[0].Position != row.want {
			t.Errorf("%s: moved %v, state %+v, want position %d", row.name, moved, f.States()[0], row.want)
		}
	}
}
