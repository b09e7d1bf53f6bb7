package fetch

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// A partition can serve new records while its old ones, in a bucket, are unavailable. Nothing shows it as offline then, so
// the application gets the cause after stallTime, and again after each stallPause.
const stallTime, stallPause = 3 * time.Second, time.Minute

// stall describes the failed fetches at one offset.
type stall struct {
	offset  record.Offset
	checkAt time.Time
}

// noteStall follows a STORAGE_UNAVAILABLE for records below end.
func (r *requester) noteStall(a requested, end record.Offset) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := &a.partition.stall
	switch now := time.Now(); {
	case s.offset != a.from || s.checkAt.IsZero():
		*s = stall{a.from, now.Add(stallTime)}
	case now.After(s.checkAt) && !r.isExplaining:
		s.checkAt = now.Add(stallPause)
		r.isExplaining = true
		r.wg.Go(func() { r.explainStall(a, end) })
	}
}

// explainStall asks for the cause with GET, because a PART has only a code. It reports nothing if the partition is offline.
func (r *requester) explainStall(a requested, end record.Offset) {
	ctx, stop := link.Until(context.Background(), r.stop)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, verifyTime)
	defer cancel()
	p := a.partition
	isOnline := func() bool { return r.host.Verify(ctx, p.topic, p.id, end) == nil }
	var cause error
	if isOnline() {
		cause = r.host.Verify(ctx, p.topic, p.id, a.from)
	}
	isStalled := errors.Is(cause, errcode.Of(errcode.StorageUnavailable)) && isOnline()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isExplaining = false
	if isStalled && a.isCurrentLocked() && len(r.queue) < stallsMax {
		_, text, _ := strings.Cut(cause.Error(), string(errcode.StorageUnavailable)+": ")
		r.pushLocked(&Chunk{partition: p, epoch: a.epoch, Err: r.link.Errors.Server(errcode.StorageUnavailable, text, true)})
	}
}

// stallsMax limits the reports for an application that does not poll.
const stallsMax = 1024
