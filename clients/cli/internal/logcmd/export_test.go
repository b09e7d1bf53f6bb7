package logcmd

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestExportInterruptedWhileCopyingLeavesNothing(t *testing.T) {
	from := filepath.Join(t.TempDir(), "t-0")
	if err := os.Mkdir(from, 0o755); err != nil {
		t.Fatal(err)
	}
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Value: []byte("v")})
	if err := os.WriteFile(filepath.Join(from, kafkalog.SegmentName(0)), b.Finish(0, 0), 0o644); err != nil {
		t.Fatal(err)
	}
	d, err := listLog(from)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	parent := t.TempDir()
	x := &exporter{dir: d, next: 1}
	if err := x.make(ctx, filepath.Join(parent, "t-0"), x.fill); err == nil || !strings.Contains(err.Error(), "nothing was left there") {
		t.Error(err)
	}
	if left, err := os.ReadDir(parent); len(left) > 0 || err != nil {
		t.Errorf("left: %v, %v", left, err)
	}
}
