package commitlog

import (
	"context"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// markers are the subjects whose last message has expired, until their markers are committed. They are stored with the
// removals, so that a later leader writes the missing ones. It is safe for concurrent use.
type markers struct {
	mu      sync.Mutex
	waiting [][]byte
	sent    map[*marking]struct{}
	since   time.Time // when the list was last empty
	failed  time.Time
}

const (
	// markersBytesMax limits the subjects in one note. Only this leader retries the others.
	markersBytesMax = 1 << 20
	// markersHoldTime is how long expired messages stay in a log whose markers are neither written nor stored. It lasts
	// for a handover, after which the next leader finds these messages.
	markersHoldTime = 10 * time.Second
)

func (m *markers) isEmptyLocked() bool { return len(m.waiting)+len(m.sent) == 0 }

func (m *markers) add(subjects ...[]byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.isEmptyLocked() {
		m.since = time.Now()
	}
	m.waiting = append(m.waiting, subjects...)
}

// needLog reports whether markersHoldTime applies.
func (m *markers) needLog() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.isEmptyLocked() && time.Since(m.since) < markersHoldTime
}

// forNote returns the subjects to store.
func (m *markers) forNote() (all [][]byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for one := range m.sent {
		all = append(all, one.subject)
	}
	all = append(all, m.waiting...)
	size := 0
	for i, subject := range all {
		size += len(subject)
		if size > markersBytesMax {
			return all[:i]
		}
	}
	return all
}

// marking is the completion of a marker.
type marking struct {
	cfg       *config
	inventory *inventory
	subject   []byte
}

// LeaderEpoch implements Fenced.
func (m *marking) LeaderEpoch() record.Epoch { return m.inventory.since }

// Resolved implements Completion.
func (m *marking) Resolved(o Outcome) {
	all := &m.inventory.markers
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.sent, m)
	switch {
	case o.Err == nil, jetstream.Number(o.Err) != 0: // or the subject has a new message
	case o.Err.Code == errcode.TooLarge:
		m.cfg.Logger.Warn("an expired message got no marker", "partition", m.cfg.address, "err", o.Err)
	default:
		all.waiting = append(all.waiting, m.subject)
		all.failed = time.Now()
	}
}

// resumeMarkers takes over the markers in the note of a new inventory, except for those whose subjects have got a record
// between the note and end. That record may be the marker itself, and have expired by now.
func (sr *streamRules) resumeMarkers(ctx context.Context, inv *inventory, want selection, end record.Offset) error {
	noted := inv.Note().Markers
	if len(noted) == 0 {
		return nil
	}
	isMissing := make(map[string]bool, len(noted))
	for _, subject := range noted {
		isMissing[string(subject)] = true
	}
	err := sr.scan(ctx, inv, want, removal.Range{From: inv.Note().End, To: end}, func(_ record.Offset, r *record.Record) bool {
		delete(isMissing, string(jetstream.Subject(r, sr.cfg.name.Topic)))
		return len(isMissing) > 0
	})
	if err != nil {
		return err
	}
	for _, subject := range noted {
		if isMissing[string(subject)] {
			inv.markers.add(subject)
		}
	}
	return nil
}

// sendMarkers publishes the markers that wait, and reports whether the loop must look at them again.
func (sr *streamRules) sendMarkers(inv *inventory, ttl time.Duration) (pending bool) {
	all := &inv.markers
	var due []*marking
	all.mu.Lock()
	if ttl == 0 {
		all.waiting = nil
	}
	if len(all.waiting) > 0 && time.Since(all.failed) >= roundRetry {
		if len(all.sent) == 0 {
			all.sent = make(map[*marking]struct{})
		}
		for _, subject := range all.waiting {
			m := &marking{&sr.cfg, inv, subject}
			all.sent[m] = struct{}{}
			due = append(due, m)
		}
		all.waiting = nil
	}
	pending = !all.isEmptyLocked()
	all.mu.Unlock()
	for _, m := range due {
		r := jetstream.Marker(m.subject, ttl, time.Now().UnixMilli())
		err := sr.queue.addRecord(sr.ctx.Done(), &r, &Conditions{Next: -1, marker: true}, m)
		if err != nil {
			m.Resolved(Outcome{Err: err})
		}
	}
	return pending
}
