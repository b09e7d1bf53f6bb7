package conn

import (
	"bytes"
	"net"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/front/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
)

// chunk holds the complete commands of one read, and the requests to partitioners for their keys.
type chunk struct {
	parser *line.Parser
	asked  []*broker.KeyBatch
}

// prefetcher reads from a connection while earlier input is being handled. It requests the partitions for the keys in
// the new input.
type prefetcher struct {
	nc       net.Conn
	active   *atomic.Bool
	received *atomic.Int64  // bytes
	box      *outbox.Outbox // counts the bytes of an incomplete command
	literal  bool           // options.literal when reading ahead began; after a change, the prefetched partitions are useless but harmless
	limits   line.Limits

	prefetched func(name []byte) *broker.Topic // returns the topic of that name if a partitioner plugin must be called for its keys, or else nil
	ask        func(q *broker.KeyBatch)        // starts a request to the partitioner; blocks while asksMax requests are in progress

	parser *line.Parser // receives the input
	cmd    line.Command
	spare  *chunk        // the next chunk to fill; may be nil
	chunks chan *chunk   // chunks for the handler; closed when reading has ended
	free   chan *chunk   // a handled chunk, for reuse
	stop   chan struct{} // closed when the connection ends
}

const (
	// chunksAhead is how many chunks may wait for the handler. With two, reading continues while the handler takes the
	// first.
	chunksAhead = 2
	// asksMax is the number of requests to partitioners that one connection may have in progress. The plugin answers
	// them in order. So the time limit of the last request must be enough for all of them.
	asksMax = 4
)

// readAhead continues the work of read with a second goroutine, the prefetcher. It handles commands while the
// prefetcher reads the next ones.
//
// The reader calls it after the connection's first key for which a partitioner plugin must be called. The prefetched
// partitions are guesses. Each key is compared when its publish is handled, and is requested again if the topic's plan
// has changed. If a request to the partitioner fails, all records in it are refused.
//
// Two alternatives were rejected. If another goroutine queued the records, they would need places in the order of
// answers before they are checked. Larger or more requests could exceed their time limit of 50 ms, which includes the
// wait for earlier requests.
func (c *conn) readAhead(cmd *line.Command) error {
	s := &prefetcher{
		nc: c.nc, active: &c.keepalive.active, received: &c.seen.bytes, box: c.box, literal: c.opt.literal, limits: c.srv.opt.Limits, parser: c.parser,
		prefetched: c.prefetchTopics(), chunks: make(chan *chunk, chunksAhead), free: make(chan *chunk, 1), stop: c.stop,
	}
	slots := make(chan struct{}, asksMax)
	s.ask = func(q *broker.KeyBatch) {
		select {
		case slots <- struct{}{}:
			c.task(func() {
				defer func() { <-slots }()
				q.Ask(c.ctx)
			})
		case <-c.stop: // the connection ends, so the partitions are not needed
		}
	}
	c.task(s.run)
	for ch := range s.chunks {
		c.parser = ch.parser
		c.pub.ahead.Expect(ch.asked)
		if fatal := c.handleAll(cmd); fatal != nil || c.quit {
			c.halt()
			_ = c.nc.SetReadDeadline(time.Now()) // wake the prefetcher
			return fatal
		}
		ch.parser.Rest() // release memory, because the chunk may stay idle for long
		select {
		case s.free <- ch:
		default:
		}
	}
	return nil
}

// prefetchTopics returns a function for prefetcher.prefetched. The function takes the broker's lock only if the name
// differs from the last one or the topics have changed.
func (c *conn) prefetchTopics() func(name []byte) *broker.Topic {
	var last []byte
	var topic *broker.Topic
	var at uint64
	return func(name []byte) *broker.Topic {
		v := c.broker().Version()
		if v == at && bytes.Equal(name, last) {
			return topic
		}
		last, at = append(last[:0], name...), v
		if topic = c.broker().Lookup(name); topic != nil && !topic.HasRemotePartitioner() {
			topic = nil
		}
		return topic
	}
}

// run reads until the connection ends.
func (s *prefetcher) run() {
	defer close(s.chunks)
	input := 0 // bytes that were last reported to the outbox
	for {
		if rest := s.parser.Buffered(); rest >= budget.Step || input > 0 {
			input = rest
			s.box.SetInput(input)
		}
		n, err := s.nc.Read(s.parser.Buffer())
		s.received.Add(int64(n))
		s.parser.Advance(n)
		if n > 0 {
			s.active.Store(true)
			if !s.handOver() {
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// handOver passes complete commands to the handler and reports whether reading continues. It returns false after a
// command that makes the rest of the input unreadable. The handler finds the same error.
func (s *prefetcher) handOver() bool {
	if s.spare == nil {
		select {
		case s.spare = <-s.free:
			clear(s.spare.asked)
			s.spare.asked = s.spare.asked[:0]
		default:
			s.spare = &chunk{parser: line.NewParser(s.limits)}
		}
	}
	ahead, whole := *s.parser, false
	for {
		ok, err := ahead.Next(&s.cmd)
		if err != nil {
			s.put(s.parser)
			return false
		}
		if !ok {
			break
		}
		whole = true
		s.look(&s.cmd)
	}
	if !whole {
		return true
	}
	filled := s.parser
	s.parser = s.spare.parser
	filled.HandOver(&ahead, s.parser)
	return s.put(filled)
}

// look adds the key of a publish to a request to the partitioner, and starts the request when it is full.
func (s *prefetcher) look(cmd *line.Command) {
	if !publishes(cmd.Verb) {
		return
	}
	name, key := keyAhead(cmd, s.literal)
	if key == nil {
		return
	}
	t := s.prefetched(name)
	if t == nil {
		return
	}
	ch := s.spare
	i := len(ch.asked) - 1
	for ; i >= 0 && ch.asked[i].Topic() != t; i-- {
	}
	if i < 0 || ch.asked[i].Len() >= broker.KeyBatchMax {
		i = len(ch.asked)
		ch.asked = append(ch.asked, broker.NewKeyBatch(t))
	}
	q := ch.asked[i]
	if q.Add(key); q.Len() == broker.KeyBatchMax {
		s.ask(q)
	}
}

// put starts the remaining requests to partitioners and passes the spare chunk to the handler. filled is the parser
// that holds the chunk's commands. put returns false if the connection has ended.
func (s *prefetcher) put(filled *line.Parser) bool {
	ch := s.spare
	ch.parser, s.spare = filled, nil
	for _, q := range ch.asked {
		if q.Len() < broker.KeyBatchMax {
			s.ask(q)
		}
	}
	select {
	case s.chunks <- ch:
		return true
	case <-s.stop:
		return false
	}
}
