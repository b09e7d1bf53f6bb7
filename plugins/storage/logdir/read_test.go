package logdir_test

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// A server writes batches of up to record.BatchBytesMax; an adopted log may hold larger ones.
func TestReaderReturnsBatchesOfAnySize(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<30)
	values := []string{
		strings.Repeat("x", 64<<20), "behind it", strings.Repeat("y", record.BatchBytesMax),
		"behind that", strings.Repeat("z", record.BatchBytesMax),
	}
	for _, v := range values {
		mustAdd(t, l, v)
	}
	got := read(t, l, 0)
	if len(got) != len(values) {
		t.Fatalf("read %d records, want %d", len(got), len(values))
	}
	for i := range got {
		if got[i] != values[i] {
			t.Errorf("record %d has %d bytes, want %d", i, len(got[i]), len(values[i]))
		}
	}
}

func TestReaderRefusesAnImpossibleLength(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<30)
	for _, v := range []string{"a", strings.Repeat("x", 2*record.BatchBytesMax)} {
		mustAdd(t, l, v)
	}
	f, err := os.OpenFile(b.data+"/logs/t-0/00000000000000000000.log", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt(binary.BigEndian.AppendUint32(nil, record.BatchBytesMax+1000), 8); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	r, err := l.NewReader(context.Background(), 0)
	if err != nil {
		t.Fatal(err)
	}
	var damage *logdir.CorruptError
	_, err = r.Next(context.Background(), l.End())
	if !errors.As(err, &damage) || damage.Offset != 0 || !strings.Contains(err.Error(), "claims") {
		t.Error(err)
	}
}
