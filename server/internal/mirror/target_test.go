package mirror

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"weak"

	"github.com/trunkline-mq/trunkline/internal/admin/restorelog"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestWriteReleasesTheBufferOfALargeBatch(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // the rate limit then ends the write before it needs a server
	var session nats.Session
	to := NewTarget(session, 1)
	defer to.Close()
	var builder record.Builder
	builder.Reset(nil)
	builder.Append(&record.Record{Value: make([]byte, keptBytesMax)})
	l := &CopiedLog{Topic: &Topic{Source: &SourceTopic{Logs: make([]SourceLog, 1)}}}
	var buffer weak.Pointer[byte]
	err := to.Write(ctx, l, func(w *restorelog.Writer) error {
		send := w.Write
		w.Write = func(ctx context.Context, body []byte) error {
			buffer = weak.Make(&body[0])
			return send(ctx, body)
		}
		return w.Add(ctx, builder.Finish(0, 0))
	})
	runtime.GC()
	if isKept := buffer.Value() != nil; isKept || !errors.Is(err, context.Canceled) {
		t.Errorf("the buffer is kept: %t; the write returns %v", isKept, err)
	}
}
