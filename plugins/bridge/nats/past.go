package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

const (
	// clockStep is how far the clock of a NATS server may have gone back, or be ahead of the Trunkline server's.
	clockStep = 5 * time.Second
	// commitTimeout is the time in which a partition commits what it has written. It covers the loss of a replica.
	commitTimeout = 30 * time.Second
)

// past finds messages in the records of a topic where no position covers them: dead letters, and messages that were
// stored by an earlier version, or before a change of the partitions.
type past struct {
	client  *trunkline.Client
	stream  string
	created time.Time // of the stream
	last    uint64    // newest message that an earlier session can have stored; 0: none
	topics  map[string]*topicEnd
}

// topicEnd lists the messages of the stream that a topic has since some time.
type topicEnd struct {
	since       time.Time
	stored      map[stamp]struct{} // milli is 0 if the records have the time of the server
	newest      map[series]stamp
	parts       map[letterPart]bool
	first, last uint64 // lowest and highest sequence; 0: none
	trimmed     bool   // a partition has lost its first records
	tails       map[trunkline.PartitionID]tail
	isWhole     *bool // result of past.isWhole; nil: not known
}

// tail describes the records of a partition that a search has read.
type tail struct {
	first, end trunkline.Offset
	records    int64 // in [first, end)
	logStart   trunkline.Offset
	// hasHidden is true if the partition has markers. It is false with compaction, whose emptied batches are hidden too.
	hasHidden bool
}

// stamp identifies a message. The sequence alone does not, because a restored or recreated stream uses it again.
type stamp struct {
	sequence uint64
	milli    int64
}

// letterPart identifies a record of a dead letter that is not its last one.
type letterPart struct {
	message    stamp
	number     string // as in headerPart
	valueBytes int
}

// series names messages that are stored in order. So one of them proves the earlier ones, even if it has replaced them.
type series struct{ subject, key string }

// contains reports whether a topic has had a message, whose record is r.
func (p *past) contains(ctx context.Context, d *destination, m *source, r *trunkline.Message) (bool, error) {
	if m.sequence > d.Unsure {
		return false, nil
	}
	end, err := p.since(ctx, d, m.time)
	if err != nil || len(end.stored) == 0 {
		return false, err
	}
	own := stamp{m.sequence, m.time.UnixMilli()}
	earliest := own.milli
	if d.appendTime {
		own.milli = 0
		earliest -= clockStep.Milliseconds()
	}
	_, found := end.stored[own]
	later := end.newest[series{string(subjectOf(r).Value), string(r.Key)}]
	isOrdered := d.plan != nil && (d.plan.Plan().Keyed() || d.plan.Plan().Partitions == 1)
	wasTrimmed := end.trimmed && end.since.Unix() == 0 && m.sequence < end.first
	if found {
		return !d.appendTime || later.milli >= earliest, nil
	}
	wasReplaced := isOrdered && later.sequence > m.sequence && later.milli >= earliest
	return wasReplaced || wasTrimmed, nil
}

// since returns the end of a topic from a time on. It reads each topic once, unless the times go back.
func (p *past) since(ctx context.Context, d *destination, at time.Time) (*topicEnd, error) {
	end := p.topics[d.topic]
	if end != nil && !at.Before(end.since) {
		return end, nil
	}
	end = &topicEnd{
		since:  time.UnixMilli(max(at.Add(-clockStep).UnixMilli(), 0)),
		stored: map[stamp]struct{}{}, newest: map[series]stamp{}, parts: map[letterPart]bool{},
	}
	err := p.read(ctx, d, end)
	if err != nil && !errors.Is(err, trunkline.ErrNotFound) {
		return nil, fmt.Errorf("read the end of topic %s: %w", d.topic, err)
	}
	p.topics[d.topic] = end
	return end, nil
}

// read fills end.
func (p *past) read(ctx context.Context, d *destination, end *topicEnd) error {
	if err := p.awaitCommit(ctx, d.topic, end); err != nil {
		return err
	}
	at := d.topic + "@" + end.since.UTC().Format("2006-01-02T15:04:05.000Z")
	c, err := p.client.NewConsumer(ctx, []string{at}, trunkline.UntilLatest(), trunkline.ReuseRecords())
	if err != nil {
		return err
	}
	defer c.Close()
	for r, err := range c.Records(ctx) {
		if errors.Is(err, trunkline.ErrCorrupt) || errors.Is(err, trunkline.ErrOffsetOutOfRange) {
			continue // these records are lost
		}
		if err != nil {
			return err
		}
		if t := end.tails[r.Partition]; r.Offset < t.end {
			t.first = min(t.first, r.Offset)
			t.records++
			end.tails[r.Partition] = t
		}
		p.note(d, end, r)
	}
	return nil
}

// note adds a record to end, if the import has written it.
func (p *past) note(d *destination, end *topicEnd, r *trunkline.Record) {
	path := headerOf(r, headerPath)
	text, ok := strings.CutPrefix(placeOf(path, d.aliases...), p.stream+":")
	n, err := strconv.ParseUint(text, 10, 64)
	isLetter := d.plan == nil // its seal is that for another topic
	if !ok || err != nil || n > d.Unsure || !isLetter && isCopy(r, path) {
		return
	}
	found := stamp{n, r.Timestamp.UnixMilli()}
	if isLetter && isIncomplete(r) {
		end.parts[letterPart{found, headerOf(r, headerPart), len(r.Value)}] = true
		return
	}
	if d.appendTime && found.milli < p.created.UnixMilli() {
		return
	}
	end.newest[series{headerOf(r, headerSubject), string(r.Key)}] = found
	if d.appendTime {
		found.milli = 0
	}
	end.stored[found] = struct{}{}
	if !r.Timestamp.Before(p.created.Truncate(time.Millisecond)) {
		end.first = min(cmp.Or(end.first, n), n)
		end.last = max(end.last, n)
	}
}

// awaitCommit waits until the records that a topic has written so far can be read. After the loss of a broker, the last
// records of an earlier session wait for replicas, and an open transaction delays all records after its first.
// It also sets into.trimmed, and begins into.tails.
func (p *past) awaitCommit(ctx context.Context, topic string, into *topicEnd) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	into.tails = map[trunkline.PartitionID]tail{}
	for {
		info, err := p.client.TopicInfo(ctx, topic)
		if err != nil {
			return err
		}
		pending := false
		for _, part := range info.Partitions {
			if part.Log == nil {
				return fmt.Errorf("partition %d is not available: %s", part.Partition, part.Error)
			}
			t, ok := into.tails[part.Partition]
			if !ok || part.End < t.end {
				t = tail{first: part.End, end: part.End}
			}
			t.logStart = part.Start
			t.hasHidden = part.Hidden > 0 && part.Cleaning == nil
			into.tails[part.Partition] = t
			into.trimmed = into.trimmed || part.Start > 0
			pending = pending || part.HighWatermark < t.end
		}
		if !pending {
			return nil
		}
		if err := backoff.Sleep(ctx, commitPause); err != nil {
			return fmt.Errorf("wait for its replicas, or for a transaction that trunkline transaction ls shows: %w", err)
		}
	}
}
