package conn

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/admin"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

const (
	fetchBytesDefault = 1 << 20
	fetchBytesMax     = 64 << 20
	fetchWaitMax      = 5 * time.Minute
	fetchItemsMax     = 1 << 14
	// fetchBytes estimates the memory of a waiting FETCH, including its goroutine's stack. fetchItemBytes estimates the
	// memory of each partition in it.
	fetchBytes, fetchItemBytes = 4 << 10, 256
	// fetchReadTime is the time limit for reading, in addition to the wait for new records.
	fetchReadTime = 10 * time.Second
)

// fetch is one FETCH in progress.
type fetch struct {
	fetchAsk
	conn   *conn
	answer *outbox.Answer
	now    int64         // time of the request in milliseconds
	end    chan struct{} // closed when the next command arrives; run then answers at once with the records that it has
	wake   chan struct{}
}

// fetchAsk holds the arguments of a FETCH.
type fetchAsk struct {
	max   int64
	min   int64
	wait  time.Duration
	items []fetchItem
}

// fetchItem is one partition of a FETCH.
type fetchItem struct {
	name        string        // the topic's name in the request
	topicID     string        // that the topic must have; empty: any
	topic       *broker.Topic // nil if the topic does not exist
	id          partition.ID
	pos         address.Position
	part        *commitlog.Partition // nil unless locate has found it
	off         record.Offset
	truncations uint64       // number of truncations of the partition when off was resolved
	fault       errcode.Code // empty if there is no error
}

// handleFetch starts a FETCH. A separate goroutine answers it, so that the reader can receive the next command, which
// ends a long poll.
func (c *conn) handleFetch(cmd *line.Command) {
	f, err := c.newFetch(cmd)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	if !c.box.WaitUnanswered(c.stop) {
		return
	}
	f.answer = c.box.Reserve(outbox.Request{Memory: fetchBytes + len(f.items)*fetchItemBytes})
	c.poll = f.end
	c.task(f.run)
}

// endPoll ends a long poll in progress because another command has arrived.
func (c *conn) endPoll() {
	if c.poll != nil {
		close(c.poll)
		c.poll = nil
	}
}

func (c *conn) newFetch(cmd *line.Command) (*fetch, *errcode.Error) {
	ask, err := parseFetch(cmd)
	if err != nil {
		return nil, err
	}
	for i := range ask.items {
		it := &ask.items[i]
		it.topic = c.broker().Lookup([]byte(it.name))
		c.checkTopicID(it)
	}
	return &fetch{fetchAsk: ask, conn: c, now: c.pub.now, end: make(chan struct{}), wake: make(chan struct{}, 1)}, nil
}

// fetches is what a connection keeps from one FETCH to the next.
type fetches struct {
	poll     chan struct{}     // closed to end the long poll of the newest FETCH; may be nil
	topicIDs map[string]string // by name: the ids that requests have named for existing topics
}

// checkTopicID refuses a topic that was deleted and created again, because the offset belongs to the earlier one. An id
// also holds for later requests, so that these can be lines.
func (c *conn) checkTopicID(it *fetchItem) {
	if it.topic == nil {
		return
	}
	if it.topicID != "" {
		if c.topicIDs == nil {
			c.topicIDs = make(map[string]string)
		}
		c.topicIDs[it.name] = string(clip([]byte(it.topicID)))
	}
	if want := c.topicIDs[it.name]; want != "" && want != it.topic.Meta.ID {
		it.topic, it.fault = nil, errcode.TopicDeleted
	}
}

// parseFetch parses the arguments of a FETCH, which stand on its line or in a JSON payload.
func parseFetch(cmd *line.Command) (fetchAsk, *errcode.Error) {
	f := fetchAsk{max: fetchBytesDefault, min: 1}
	var err *errcode.Error
	if cmd.Payload != nil {
		err = f.readJSON(cmd.Payload)
	} else {
		err = f.readArgs(cmd.Args)
	}
	switch {
	case err != nil:
		return f, err
	case len(f.items) == 0:
		err = errcode.New(errcode.BadArgs, "FETCH names no partition", "use "+line.Fetch.Usage())
	case len(f.items) > fetchItemsMax:
		err = errTooManyItems(len(f.items))
	case f.max < 1 || f.max > fetchBytesMax || f.min < 0 || f.min > f.max || f.wait < 0 || f.wait > fetchWaitMax:
		err = errcode.New(errcode.BadArgs, "max, min or wait of FETCH is out of range", "max goes to 64MiB, min to max, wait to 5m")
	}
	return f, err
}

func errTooManyItems(n int) *errcode.Error {
	return errcode.New(errcode.LimitExceeded, fmt.Sprintf("FETCH names %d partitions", n), fmt.Sprintf("name at most %d", fetchItemsMax))
}

func (f *fetchAsk) readArgs(args [][]byte) *errcode.Error {
	for _, arg := range args {
		text := string(arg)
		key, value, isOption := strings.Cut(text, "=")
		if isOption {
			if err := f.option(key, value); err != nil {
				return err
			}
			continue
		}
		addr, err := admin.ParseRead(arg)
		switch {
		case err != nil:
			return err
		case addr.Partition == partition.None || addr.Position.Kind == address.None:
			return errcode.New(errcode.BadAddress, fmt.Sprintf("%q names no partition or no offset", clip(arg)), "use "+line.Fetch.Usage())
		}
		f.items = append(f.items, fetchItem{name: string(addr.Topic), id: addr.Partition, pos: addr.Position})
	}
	return nil
}

func (f *fetchAsk) option(key, value string) *errcode.Error {
	var err error
	switch key {
	case "max":
		f.max, err = sizeOption(value)
	case "min":
		f.min, err = sizeOption(value)
	case "wait":
		f.wait, err = address.ParseDuration(value)
	default:
		err = errors.New("unknown")
	}
	if err != nil {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("%q is no option of FETCH", clip([]byte(key+"="+value))), "use "+line.Fetch.Usage())
	}
	return nil
}

// sizeOption parses a number of bytes, or a size with a unit.
func sizeOption(value string) (int64, error) {
	if n, err := strconv.ParseUint(value, 10, 63); err == nil { // digits only
		return int64(n), nil
	}
	return address.ParseBytes(value)
}

// fetchJSON holds the arguments of a FETCH in JSON. The epoch of a partition is ignored, because only replicas need it.
type fetchJSON struct {
	Max        *int64          `json:"max"`
	Min        *int64          `json:"min"`
	Wait       json.RawMessage `json:"wait"` // "500ms", or a number of milliseconds
	Partitions []struct {
		Topic     string       `json:"topic"`
		TopicID   string       `json:"topic_id"`
		Partition partition.ID `json:"partition"`
		Offset    int64        `json:"offset"`
	} `json:"partitions"`
}

func (f *fetchAsk) readJSON(text []byte) *errcode.Error {
	// Each partition has a brace, so a request with too many partitions is refused before it is decoded.
	if n := bytes.Count(text, []byte("{")) - 1; n > fetchItemsMax {
		return errTooManyItems(n)
	}
	var ask fetchJSON
	if err := json.Unmarshal(text, &ask); err != nil {
		return errcode.New(errcode.BadJSON, "FETCH's JSON cannot be read: "+jsonFault(err),
			`send {"partitions":[{"topic":"orders","partition":0,"offset":0}]}`)
	}
	if ask.Max != nil {
		f.max = *ask.Max
	}
	if ask.Min != nil {
		f.min = *ask.Min
	}
	if err := f.readWait(ask.Wait); err != nil {
		return errcode.New(errcode.BadJSON, "wait of FETCH is no time", `send "500ms", or a number of milliseconds`)
	}
	for _, p := range ask.Partitions {
		f.items = append(f.items, fetchItem{name: p.Topic, topicID: p.TopicID, id: p.Partition, pos: address.Position{Kind: address.Offset, N: p.Offset}})
	}
	return nil
}

// readWait parses a duration with a unit, or a number of milliseconds. It clamps extreme numbers, so that they do not
// overflow and are refused as out of range.
func (f *fetchAsk) readWait(text json.RawMessage) error {
	if len(text) == 0 {
		return nil
	}
	var ms int64
	if json.Unmarshal(text, &ms) == nil {
		f.wait = time.Duration(max(-1, min(ms, int64(2*fetchWaitMax/time.Millisecond)))) * time.Millisecond
		return nil
	}
	var span string
	if err := json.Unmarshal(text, &span); err != nil {
		return err
	}
	wait, err := address.ParseDuration(span)
	f.wait = wait
	return err
}

// locate finds the partition and resolves the start position. It runs after this connection's earlier publishes.
func (it *fetchItem) locate(ctx context.Context, nowMS int64) {
	if it.topic == nil {
		it.fault = cmp.Or(it.fault, errcode.UnknownTopic)
		return
	}
	p, err := it.topic.Partition(it.id)
	if err == nil {
		it.part, it.truncations = p, p.Truncations()
		it.off, err = cursor.Seek(ctx, p, it.pos, address.Earliest, nowMS)
	}
	if err != nil {
		it.fault = err.Code
	}
}

// run waits until all earlier requests are answered and enough data exists. Then it sends the answer.
func (f *fetch) run() {
	c := f.conn
	ctx, cancel := context.WithTimeout(context.Background(), f.wait+fetchReadTime)
	defer cancel()
	if !f.answer.WaitOldest(nil) { // no stop channel: a FETCH that has arrived is answered even if the connection ends
		f.answer.Complete(nil, nil)
		return
	}
	for i := range f.items {
		f.items[i].locate(ctx, f.now)
		if p := f.items[i].part; p != nil {
			p.Watch(f.wake)
			defer p.Unwatch(f.wake)
		}
	}
	timer := time.NewTimer(f.wait)
	defer timer.Stop()
	over := f.wait == 0
	for {
		pieces, size, after := f.gather(ctx)
		if over || after == gatherAnswer || size >= f.min {
			f.answer.Complete(pieces, []byte("+OK\r\n"))
			return
		}
		outbox.Release(pieces)
		var again chan struct{} // closed: call gather again at once; nil: wait for an event
		if after == gatherAgain {
			again = make(chan struct{})
			close(again)
		}
		select {
		case <-again:
		case <-f.wake: // new records, or a partition was closed
		case <-timer.C:
			over = true
		case <-f.end:
			over = true
		case <-c.stop:
			over = true
		}
	}
}

// gathered is the next step of run if gather has read less than the requested minimum.
type gathered int

const (
	gatherWait   gathered = iota // wait for more records
	gatherAnswer                 // answer now: there is an error to report, or no more data can be read at once
	gatherAgain                  // try again at once: other readers use all file descriptors, and will release them
)

// gather reads the records that exist now. It returns at least one batch if there is one. Further batches must fit into
// f.max bytes.
//
// A FETCH holds one file descriptor for each partition in its answer. If there are not enough descriptors, gather
// returns the partitions that it has read.
func (f *fetch) gather(ctx context.Context) (pieces []outbox.Piece, size int64, after gathered) {
	for i := range f.items {
		item := &f.items[i]
		if item.fault == "" && isClosed(item.topic.Gone()) {
			item.fault = errcode.TopicDeleted
		}
		if item.fault == "" {
			if size > 0 && size >= f.max {
				continue
			}
			p, n, err := item.read(ctx, f.max-size, size == 0)
			if err == nil {
				if n > 0 {
					pieces, size = append(pieces, p), size+n
				}
				continue
			}
			if errors.Is(err, logdir.ErrNoDescriptor) {
				if size == 0 && after == gatherWait {
					return pieces, size, gatherAgain
				}
				return pieces, size, gatherAnswer
			}
			item.fault = errcode.From(err, errcode.StorageUnavailable).Code
		}
		pieces, after = append(pieces, outbox.Piece{Head: item.appendFault(nil)}), gatherAnswer
	}
	return pieces, size, after
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// read returns the new batches of one partition and their size. The size is 0 if there are no new records or if the
// first batch exceeds limit. If first is true, one batch may exceed limit.
func (it *fetchItem) read(ctx context.Context, limit int64, first bool) (outbox.Piece, int64, error) {
	if to, truncated := it.part.TruncatedSince(it.truncations); truncated && it.off > to {
		return outbox.Piece{}, 0, errcode.New(errcode.OffsetOutOfRange, "", "")
	}
	end := it.part.HighWatermark()
	e, err := it.part.Extent(ctx, it.off, end, limit)
	var damage *logdir.CorruptError
	switch {
	case errors.Is(err, logdir.ErrEnd):
		return outbox.Piece{}, 0, nil
	case errors.As(err, &damage):
		return outbox.Piece{}, 0, errcode.Wrap(errcode.Corrupt, err, "", "")
	case errors.Is(err, storage.ErrOffsetOutOfRange):
		return outbox.Piece{}, 0, errcode.Wrap(errcode.OffsetOutOfRange, err, "", "")
	case err != nil:
		return outbox.Piece{}, 0, err
	}
	base, size := e.Place()
	if size > limit && !first {
		e.Release()
		return outbox.Piece{}, 0, nil
	}
	stats := it.part.Log().Stats()
	head := append([]byte("BATCH "), address.AppendAddress(nil, it.part.Name.Topic, it.part.Name.ID, base)...)
	head = fmt.Appendf(head, " %d %d %d\r\n", end, stats.LogStart, size)
	return outbox.Piece{Head: head, Extent: e}, size, nil
}

func (it *fetchItem) appendFault(dst []byte) []byte {
	end, start := record.Offset(-1), record.Offset(-1)
	if it.part != nil {
		end, start = it.part.HighWatermark(), it.part.Log().Stats().LogStart
	}
	name := it.name
	if !address.ValidSubject(name) || len(name) > address.TopicBytesMax { // the name is left out, because it could contain a line end or be long
		name = "-"
	} else {
		name += "/" + strconv.Itoa(int(it.id))
	}
	return fmt.Appendf(dst, "PART %s %d %d %s\r\n", name, end, start, it.fault)
}
