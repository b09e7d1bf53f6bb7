package resume

import (
	"errors"
	"math"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// A server refuses the SUB for a topic while one of its partitions is offline. Until the server accepts it, the Tracker
// has a catch-up subscription without an end for each of the other partitions. It repeats the SUB after each pause.

// endless is the target of a catch-up subscription while there is no main subscription.
const endless record.Offset = math.MaxInt64

// isOffline reports whether a request failed because a partition is offline.
func isOffline(err error) bool { return errors.Is(err, errcode.Of(errcode.StorageUnavailable)) }

// isOffline reports whether the partition cannot be read now. Its other fields may be old.
func (e *partitionEnd) isOffline() bool { return e.Offset < 0 && e.Error != "" && e.Error.Retriable() }

// setStart stores the position of the subscription's address. now is the current time.
func (t *Tracker) setStart(now time.Time) {
	a, err := address.Parse([]byte(t.first))
	if err != nil {
		return // the server reports the error
	}
	switch a.Position.Kind {
	case address.None, address.Latest:
		a.Position = address.Position{Kind: address.Time, N: now.UnixMilli()}
	case address.Ago:
		a.Position = address.Position{Kind: address.Time, N: now.Add(-a.Position.Ago).UnixMilli()}
	}
	t.start = a
}

// startOf returns the start position in a partition. If the partition is offline, the position may be unknown until the
// partition returns.
func (t *Tracker) startOf(end *partitionEnd) *position {
	a, _ := address.Parse([]byte(t.first)) // setStart has parsed it, too
	switch {
	case !end.isOffline():
		return &position{next: max(end.Offset, 0), truncation: new(end.Truncations.LastEpoch())}
	case a.Position.Kind == address.Offset:
		return &position{next: record.Offset(a.Position.N)}
	case (a.Position.Kind == address.None || a.Position.Kind == address.Latest) && end.HighWatermark >= 0:
		return &position{next: end.HighWatermark} // nothing is written while the partition is offline
	}
	return &position{next: unknownOffset, unresolved: true}
}

// requestStarts requests the start positions of partitions that were offline when the subscription began.
func (t *Tracker) requestStarts(at *topic) {
	for _, p := range at.partitions {
		if !p.unresolved {
			continue
		}
		t.owner.Request("OFFSETS "+t.start.String(), func(data []byte, err error) {
			_, list, _ := readEnds(data, err) // after an error, the list is empty
			for i := range list {
				if p := at.partitions[list[i].Partition]; p != nil && p.unresolved && list[i].Offset >= 0 {
					p.next, p.unresolved = list[i].Offset, false
				}
			}
		})
		return
	}
}

// StartPartly handles the error of the first SUB. It returns true if the subscription can start without the partitions
// that are offline.
func (t *Tracker) StartPartly(err error) bool {
	if t.topic == "" || !isOffline(err) || len(t.topics[t.topic].partitions) == 0 {
		return false
	}
	t.refusal = err
	for _, p := range t.topics[t.topic].partitions {
		p.wait(p.next)
	}
	t.requestEnds(t.topic)
	return true
}

// mainAddress returns the address of the main subscription after the first SUB.
func (t *Tracker) mainAddress() string {
	for name := range t.topics {
		if t.isRecorder(name) {
			return t.subject + "@latest" // without a position, a recorded subject is live
		}
	}
	return t.subject
}

// reportOffline reports that partitions are not read, once until all are.
func (t *Tracker) reportOffline(count int) {
	if t.refusal != nil && count > 0 && !t.reported {
		t.reported = true
		t.owner.Offline(t.refusal, count)
	}
}

// checkLater requests the ends of a topic's partitions again after a pause. If the main subscription was refused, it is
// requested again, too.
func (t *Tracker) checkLater(name string) {
	at := t.topics[name]
	if at == nil || at.checking {
		return
	}
	at.checking = true
	t.owner.Later(func() {
		if t.ending || t.topics[name] != at {
			return
		}
		at.checking = false
		if t.refusal != nil {
			t.repeatMain()
		}
		t.requestEnds(name)
	})
}

// repeatMain requests the main subscription again.
func (t *Tracker) repeatMain() {
	t.owner.Request("SUB "+t.mainAddress()+" "+MainSID, func(_ []byte, err error) {
		switch {
		case t.ending:
		case isOffline(err):
			t.refusal = err
		case err != nil:
			t.refuse(err)
		default:
			t.refusal, t.reported = nil, false
		}
	})
}

// countOffline returns how many partitions are offline.
func countOffline(list []partitionEnd) int {
	return len(slices.DeleteFunc(slices.Clone(list), func(e partitionEnd) bool { return !e.isOffline() }))
}
