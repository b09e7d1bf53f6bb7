package service

import (
	"context"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

func valuesOf(cur *handle.Cursor) (values []string) {
	defer cur.Release()
	for r := new(record.Record); ; values = append(values, string(r.Value)) {
		if _, ok, _ := cur.Record(context.Background(), cur.Partition().ReadBound(), r); !ok {
			return values
		}
	}
}

// read returns the values at an address, or an error code.
func (f fixture) read(from string) any {
	cursors, err := f.local.Read(f.Context(), f.address(from), time.Now().UnixMilli())
	var values []string
	for i := range cursors {
		values = append(values, valuesOf(&cursors[i])...)
	}
	return outcomeOf(values, err)
}

func TestReadSelectsPartitionsSubjectsAndPositions(t *testing.T) {
	f := withTopics(t, "t partitions=2", "rec subjects=s.*", "other subjects=o.*")
	f.publish("t/0", "a", "b")
	f.publish("t/1", "c")
	f.publish("s.a", "1", "2")
	f.publish("s.b", "3")
	for from, want := range map[string]any{
		"t": "[a b c]", "t/1": "[c]", "t/0@1": "[b]", "t@-1": "[b c]", "t@latest": "[]", "t/2": errcode.UnknownPartition,
		"s.a": "[1 2]", "s.a@-1": "[2]", "s.*": "[1 2 3]", "*.a": errcode.NotSupported, "live.a": errcode.NotSupported, "u": errcode.UnknownTopic,
	} {
		expect(t, from, f.read(from), want)
	}
}
