// Package exact reads records again as they are stored.
//
// SUB and GET deliver headers as a NATS header block. That leaves out names which it cannot hold, encodes values that are not
// text, and trims blanks. FETCH delivers the stored batches.
package exact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// Reader returns stored records for delivered ones. It belongs to one goroutine.
type Reader struct {
	client *trunkline.Client
	lanes  map[place]*lane
	order  []place // of lanes, the oldest first
}

type place struct {
	topic     string
	partition trunkline.PartitionID
}

// lane reads one partition ahead.
type lane struct {
	consumer *trunkline.Consumer
	records  []trunkline.Record // not yet asked for
	last     trunkline.Offset   // of the latest request
}

const (
	// lanesMax bounds the connections: each lane has one.
	lanesMax = 64
	// A lane reads little ahead, since there may be many.
	laneBytes   = 1 << 20
	laneRecords = 512
	// gapMax is the number of offsets beyond which a new lane is cheaper than reading on, as between the results of a search.
	gapMax = 10_000
	// patience bounds each wait for records, which are stored and can be read at once.
	patience = 10 * time.Second
)

// NewReader returns a reader, whose connections end with the client.
func NewReader(c *trunkline.Client) *Reader {
	return &Reader{client: c, lanes: make(map[place]*lane)}
}

// errOther means that another record is at this offset, because the topic was created again.
var errOther = errors.New("the topic was recreated")

// Record returns the stored record for r. Records of a partition are asked for in the order of their offsets. It is valid until the
// next call.
func (r *Reader) Record(ctx context.Context, of *trunkline.Record) (*trunkline.Record, error) {
	at := place{of.Topic, of.Partition}
	if l := r.lanes[at]; l != nil && of.Offset > l.last+gapMax {
		r.drop(at)
	}
	if l := r.lanes[at]; l != nil {
		if found, err := l.find(ctx, of); err == nil {
			return found, nil
		}
		r.drop(at) // it met damage, lost its connection, or is beyond the record
	}
	l, err := r.open(ctx, at, of.Offset)
	if err != nil {
		return nil, err
	}
	found, err := l.find(ctx, of)
	if err != nil {
		r.drop(at)
	}
	return found, err
}

func (r *Reader) open(ctx context.Context, at place, from trunkline.Offset) (*lane, error) {
	if len(r.order) == lanesMax {
		r.drop(r.order[0])
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	address := fmt.Sprintf("%s/%d@%d", at.topic, at.partition, from)
	c, err := r.client.NewConsumer(ctx, []string{address}, trunkline.WithFetchBytes(laneBytes), trunkline.WithPrefetchBytes(laneBytes))
	if err != nil {
		return nil, err
	}
	l := &lane{consumer: c}
	r.lanes[at], r.order = l, append(r.order, at)
	return l, nil
}

// find returns the record of an offset, which the lane has not passed yet.
func (l *lane) find(ctx context.Context, of *trunkline.Record) (*trunkline.Record, error) {
	l.last = of.Offset
	for {
		for i := range l.records {
			switch r := &l.records[i]; {
			case r.Offset < of.Offset:
				continue
			case r.Offset > of.Offset || !bytes.Equal(r.Value, of.Value):
				return nil, errOther
			default:
				l.records = l.records[i+1:]
				return r, nil
			}
		}
		if err := l.poll(ctx); err != nil {
			return nil, err
		}
	}
}

func (l *lane) poll(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	l.records, err = l.consumer.Poll(ctx, laneRecords)
	return err
}

func (r *Reader) drop(at place) {
	r.lanes[at].consumer.Close()
	delete(r.lanes, at)
	for i := range r.order {
		if r.order[i] == at {
			r.order = append(r.order[:i], r.order[i+1:]...)
			return
		}
	}
}
