package cursor

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

const trueStart = 7

// changingLog is an empty tiered log. Its manifest can arrive directly after a look at the start.
type changingLog struct {
	commitlog.Log
	isLoaded, willBeLoaded bool
}

func (l *changingLog) LogStart() (start record.Offset) {
	if l.isLoaded {
		start = trueStart
	}
	l.isLoaded = l.willBeLoaded
	return start
}

func (l *changingLog) CheckStart() error {
	if !l.isLoaded {
		return errors.New("object storage has not answered yet")
	}
	return nil
}

func (l *changingLog) Stats() logio.Stats {
	return logio.Stats{LogStart: l.LogStart(), Confirmed: trueStart}
}

func (l *changingLog) FirstSince(context.Context, int64) record.Offset { return l.LogStart() }
func (l *changingLog) LocalStart() record.Offset                       { return trueStart }
func (l *changingLog) End() record.Offset                              { return trueStart }
func (l *changingLog) Durable() record.Offset                          { return trueStart }
func (l *changingLog) Epoch() record.Epoch                             { return 0 }

func (l *changingLog) Reader(context.Context, record.Offset) (commitlog.Reader, error) {
	return nil, storage.ErrOffsetOutOfRange
}

func TestSeekReturnsNoOffsetFromBeforeTheManifest(t *testing.T) {
	l := new(changingLog)
	p := commitlog.Open(storage.Partition{Topic: "t"}, l, commitlog.Options{PublishTimeout: time.Minute, Logger: slog.New(slog.DiscardHandler)})
	defer p.Close(errcode.New(errcode.ShuttingDown, "", ""))
	for name, seek := range map[string]func() (record.Offset, *errcode.Error){
		"earliest": func() (record.Offset, *errcode.Error) {
			return SeekBelow(t.Context(), p, address.Position{Kind: address.Earliest}, trueStart, 0)
		},
		"time": func() (record.Offset, *errcode.Error) {
			off, _, err := FirstSince(t.Context(), p, 0, trueStart)
			return off, err
		},
		"time, with aborted records": func() (record.Offset, *errcode.Error) {
			off, _, err := FirstStoredSince(t.Context(), p, 0, trueStart)
			return off, err
		},
	} {
		l.isLoaded = false
		l.willBeLoaded = true
		if off, err := seek(); err == nil && off == 0 || err != nil && err.Code != errcode.StorageUnavailable {
			t.Errorf("%s: offset %d, %v", name, off, err)
		}
	}
}
