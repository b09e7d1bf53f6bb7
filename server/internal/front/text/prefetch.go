package text

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// chunk holds the complete commands of one read, and the requests to partitioners for their keys.
type chunk struct {
	parser *line.Parser
	keys   service.Keys
}

// prefetcher reads from a connection while earlier input is being handled. It requests the partitions for the keys in
// the new input.
type prefetcher struct {
	receive func([]byte) (int, error)
	active  *atomic.Bool
	box     *outbox.Outbox // counts the bytes of an incomplete command
	literal bool           // options.literal when reading ahead began; after a change, the prefetched partitions are useless but harmless
	limits  line.Limits

	addKey     func(k *service.Keys, topic, key []byte) // see service.KeyReader; both block while asksMax calls are in progress
	finishKeys func(k *service.Keys)

	parser *line.Parser // receives the input
	cmd    line.Command
	spare  *chunk          // the next chunk to fill; may be nil
	chunks chan *chunk     // chunks for the handler; closed when reading has ended
	free   chan *chunk     // a handled chunk, for reuse
	stop   <-chan struct{} // closed when the connection ends

	hasParseError bool // reading has ended at an error of the parser; read it after chunks is closed
}

const (
	// chunksAhead is how many chunks may wait for the handler. With two, reading continues while the handler takes the
	// first.
	chunksAhead = 2
	// asksMax is the number of requests to partitioners that one connection may have in progress.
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
// answers before they are checked. Larger or more requests would delay those of other connections.
func (c *conn) readAhead(cmd *line.Command) error {
	for {
		resumes, fatal := c.handlePrefetched(cmd)
		if !resumes {
			return fatal
		}
		c.box.SetInput(0)
	}
}

// handlePrefetched starts a prefetcher and handles its chunks. It reports whether reading resumes, because the prefetcher
// has stopped at a line that skipTypedPublish has then skipped.
func (c *conn) handlePrefetched(cmd *line.Command) (resumes bool, _ error) {
	s := &prefetcher{
		receive: c.receive, active: &c.keepalive.active, box: c.box, literal: c.opt.Literal, limits: c.srv.opt.Limits, parser: c.parser,
		chunks: make(chan *chunk, chunksAhead), free: make(chan *chunk, 1), stop: c.stop,
	}
	slots := make(chan struct{}, asksMax)
	keys := c.client.NewKeyReader(func(call func(context.Context)) {
		select {
		case slots <- struct{}{}:
			c.task(func() {
				defer func() { <-slots }()
				call(c.ctx)
			})
		case <-c.stop: // the connection ends, so the partitions are not needed
		}
	})
	s.addKey, s.finishKeys = keys.Add, keys.Finish
	c.task(s.run)
	for ch := range s.chunks {
		c.parser = ch.parser
		c.client.ExpectKeys(&ch.keys)
		if fatal := c.handleAll(cmd); fatal != nil || c.quit {
			c.halt()
			_ = c.nc.SetReadDeadline(time.Now()) // wake the prefetcher
			return false, fatal
		}
		ch.parser.Rest() // release memory, because the chunk may stay idle for long
		select {
		case s.free <- ch:
		default:
		}
	}
	return s.hasParseError && c.parser.Buffered() == 0 && !isClosed(c.stop), nil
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
		n, err := s.receive(s.parser.Buffer())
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
			s.spare.keys.Reset()
		default:
			s.spare = &chunk{parser: line.NewParser(s.limits)}
		}
	}
	ahead, whole := *s.parser, false
	for {
		ok, err := ahead.Next(&s.cmd)
		if err != nil {
			s.hasParseError = true
			s.put(s.parser)
			return false
		}
		if !ok {
			break
		}
		whole = true
		if publishes(s.cmd.Verb) {
			if topic, key := keyAhead(&s.cmd, s.literal); key != nil {
				s.addKey(&s.spare.keys, topic, key)
			}
		}
	}
	if !whole {
		return true
	}
	filled := s.parser
	s.parser = s.spare.parser
	filled.HandOver(&ahead, s.parser)
	return s.put(filled)
}

// put starts the remaining requests to partitioners and passes the spare chunk to the handler. filled is the parser
// that holds the chunk's commands. put returns false if the connection has ended.
func (s *prefetcher) put(filled *line.Parser) bool {
	ch := s.spare
	ch.parser, s.spare = filled, nil
	s.finishKeys(&ch.keys)
	select {
	case s.chunks <- ch:
		return true
	case <-s.stop:
		return false
	}
}

// AppendKeys implements service.Hooks.
func (c *conn) AppendKeys(name string, keys *partition.Keys) {
	reader := *c.parser // a copy: the commands it parses are parsed again when their turn comes
	var cmd line.Command
	for keys.Len() < service.KeyBatchMax {
		if ok, err := reader.Next(&cmd); !ok || err != nil || !publishes(cmd.Verb) {
			return
		}
		topic, key := keyAhead(&cmd, c.opt.Literal)
		if string(topic) != name {
			return
		}
		if key != nil {
			keys.Append(key)
		}
	}
}

// keyAhead returns the topic and key of a publish that is not handled yet. The key is nil if there is none or if the
// publish names its partition.
func keyAhead(cmd *line.Command, literal bool) (topic, key []byte) {
	if cmd.Err != nil {
		return nil, nil
	}
	addr, err := command.PublishAddress(cmd, literal)
	switch {
	case err != nil:
		return nil, nil
	case addr.Partition != partition.None:
		return addr.Topic, nil
	case addr.HasKey:
		return addr.Topic, addr.Key
	case cmd.Verb == line.HPub:
		return addr.Topic, line.HeaderKey(cmd.Header)
	}
	return addr.Topic, nil
}
