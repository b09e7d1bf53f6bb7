package nats

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/backoff"
)

const (
	// clockStep is how far the clock of a NATS server may have gone back, or be ahead of the Trunkline server's.
	clockStep = 5 * time.Second
	// commitTimeout is the time in which a partition commits what it has written. It covers the loss of a replica.
	commitTimeout = 30 * time.Second
)

// past knows which messages earlier sessions have stored without an acknowledgement.
type past struct {
	client  *trunkline.Client
	self    string // the bridge in paths
	stream  string
	created time.Time // of the stream
	last    uint64    // newest message that an earlier session can have stored; 0: none
	topics  map[string]*topicEnd
}

// topicEnd lists the messages of the stream that a topic has since some time.
type topicEnd struct {
	since  time.Time
	stored map[stamp]struct{}
	newest map[uint64]int64 // highest timestamp by sequence; only if the records have the time of the server
}

// stamp identifies a message. The sequence alone does not, because a restored or recreated stream uses it again.
type stamp struct {
	sequence uint64
	milli    int64
}

// contains reports whether a topic has a message already. It reads the end of each topic once, unless the times of the
// messages go back. appendTime says that the topic's records have the time of the server.
func (p *past) contains(ctx context.Context, topic string, m *source, appendTime bool) (bool, error) {
	if m.sequence > p.last {
		return false, nil
	}
	end := p.topics[topic]
	if end == nil || m.time.Before(end.since) {
		end = &topicEnd{since: m.time.Add(-clockStep), stored: map[stamp]struct{}{}}
		if appendTime {
			end.newest = map[uint64]int64{}
		}
		if err := p.read(ctx, topic, end); err != nil && !errors.Is(err, trunkline.ErrNotFound) {
			return false, fmt.Errorf("read the end of topic %s: %w", topic, err)
		}
		p.topics[topic] = end
	}
	if milli, ok := end.newest[m.sequence]; ok { // a record cannot be older than its message or its stream
		return milli >= max(m.time.Add(-clockStep).UnixMilli(), p.created.UnixMilli()), nil
	}
	_, ok := end.stored[stamp{m.sequence, m.time.UnixMilli()}]
	return ok, nil
}

// read fills end.
func (p *past) read(ctx context.Context, topic string, end *topicEnd) error {
	if err := p.awaitCommit(ctx, topic); err != nil {
		return err
	}
	at := topic + "@" + end.since.UTC().Format("2006-01-02T15:04:05.000Z")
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
		text, ok := strings.CutPrefix(placeOf(headerOf(r, headerPath), p.self), p.stream+":")
		n, err := strconv.ParseUint(text, 10, 64)
		switch {
		case !ok || err != nil || isIncomplete(r):
		case end.newest != nil:
			end.newest[n] = max(end.newest[n], r.Timestamp.UnixMilli())
		default:
			end.stored[stamp{n, r.Timestamp.UnixMilli()}] = struct{}{}
		}
	}
	return nil
}

// awaitCommit waits until the records that a topic has written so far can be read. After the loss of a broker, the last
// records of an earlier session wait for replicas.
func (p *past) awaitCommit(ctx context.Context, topic string) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	ends := map[trunkline.PartitionID]trunkline.Offset{}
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
			if end, ok := ends[part.Partition]; !ok || part.End < end {
				ends[part.Partition] = part.End
			}
			pending = pending || part.HighWatermark < ends[part.Partition]
		}
		if !pending {
			return nil
		}
		if err := backoff.Sleep(ctx, commitPause); err != nil {
			return fmt.Errorf("wait for its replicas: %w", err)
		}
	}
}
