package cleaner

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/internal/logio"
	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// errUncommitted means that a replica has yet to learn that the segment to rewrite is committed.
var errUncommitted = errors.New("the replica lags behind its leader")

// Erase takes the contents of a removed message out of the files of this broker's replica. Unlike a pass, it leaves a
// blank record, so it also works for the last record, and for one whose message id still counts.
func Erase(ctx context.Context, p *commitlog.Partition, at record.Offset) error {
	for {
		own, err := p.LocalReplica()
		if err != nil {
			return err
		}
		err = eraseInSegment(ctx, own, at)
		if err == nil {
			return own.DiscardJournal()
		}
		isTransient := errors.Is(err, errUncommitted) || errors.Is(err, logio.ErrMoved) || errors.Is(err, storage.ErrOffsetOutOfRange)
		if !isTransient || backoff.Sleep(ctx, commitPause) != nil {
			return err
		}
	}
}

func eraseInSegment(ctx context.Context, own *commitlog.LocalReplica, at record.Offset) error {
	segments := own.Segments()
	if len(segments) == 0 {
		return commitlog.ErrNoReplica
	}
	if at < segments[0].Base {
		return nil
	}
	if at >= own.Committed {
		return errUncommitted
	}
	if isBlank(ctx, own.Log(), at) {
		return nil
	}
	i := len(segments) - 1
	for segments[i].Base > at {
		i--
	}
	s := segments[i]
	if i == len(segments)-1 {
		return cmp.Or(own.Roll(ctx), logio.ErrMoved) // the next attempt finds the segment sealed
	}
	if s.Next > own.Committed {
		return errUncommitted
	}
	return own.Replace(ctx, s.Base, s.Next, func(w io.Writer) error {
		return copyErased(ctx, own.Log(), logRange{max(s.Base, own.Log().LogStart()), s.Next}, at, w)
	})
}

// isBlank reports whether the log certainly has no contents at an offset, so that a repeated erasure rewrites nothing.
func isBlank(ctx context.Context, l commitlog.Log, at record.Offset) bool {
	r, err := l.Reader(ctx, at)
	if err != nil {
		return false
	}
	defer r.Idle()
	b, err := r.Next(ctx, at+1)
	if err != nil {
		return false
	}
	var records codec.Reader
	defer records.Close()
	records.Reset(b, record.BatchBytesMax)
	var one record.Record
	for o, ok := records.Next(&one); ok; o, ok = records.Next(&one) {
		if o == at {
			return b.Control() || len(one.Key)+len(one.Value) == 0 && !slices.ContainsFunc(one.Headers, isErasable)
		}
	}
	return records.Err() == nil
}

// logRange is the offsets [from, end).
type logRange struct{ from, end record.Offset }

// copyErased writes some batches of a log, with a blank record at an offset.
func copyErased(ctx context.Context, l commitlog.Log, offsets logRange, at record.Offset, w io.Writer) error {
	if offsets.from >= offsets.end {
		return nil
	}
	r, err := l.Reader(ctx, offsets.from)
	if err != nil {
		return err
	}
	defer r.Idle()
	var thinner codec.Thinner
	defer thinner.Close()
	for {
		b, err := r.Next(ctx, offsets.end)
		if errors.Is(err, logio.ErrEnd) {
			return nil
		}
		if err == nil && b.BaseOffset() <= at && at < b.NextOffset() && !b.Control() {
			b, err = thinner.Replace(b, at, blank)
		}
		if err == nil {
			_, err = w.Write(b)
		}
		if err != nil {
			return err
		}
	}
}

// blank leaves only JetStream's own headers, from which a replica rebuilds its message ids and the effects of rollups.
func blank(r *record.Record) {
	r.Key = nil
	r.Value = []byte{}
	r.Headers = append(slices.DeleteFunc(r.Headers, isErasable), record.Header{Key: []byte(backup.ErasedHeader), Value: []byte{}})
}

func isErasable(h record.Header) bool {
	isMark := string(h.Key) == backup.ErasedHeader && len(h.Value) == 0
	return !isMark && !bytes.HasPrefix(bytes.ToLower(h.Key), []byte("nats-"))
}
