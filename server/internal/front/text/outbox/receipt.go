package outbox

// receipts track which messages of tracked streams the socket has accepted.
type receipts struct {
	queued []receipt // of the messages in buf, in order
	wanted []*Stream // to be called when there is room
}

// receipt is the place of one message in a buffer.
type receipt struct {
	end    int // bytes up to the end of the message
	stream *Stream
}

// Track allows the use of TrySend. Call it before the stream is used. The writer's goroutine calls sent when the socket has
// accepted messages of TrySend, with their number, and with 0 when there is room after Full. Messages are accepted in their
// order. After Write has returned, sent is not called any more.
func (s *Stream) Track(sent func(messages int)) { s.sent = sent }

// TrySend queues a record from a log unless too much data waits.
func (s *Stream) TrySend(encode func(dst []byte) []byte) Delivery {
	b := s.box
	b.mu.Lock()
	defer b.mu.Unlock()
	if s.ended || b.sealed || b.dead || b.finished {
		return Dropped
	}
	if !b.belowFeedLimitLocked() {
		if !s.wanted {
			s.wanted = true
			b.receipts.wanted = append(b.receipts.wanted, s)
		}
		return Full
	}
	before := len(b.buf)
	b.buf = encode(b.buf)
	b.receipts.queued = append(b.receipts.queued, receipt{len(b.buf), s})
	b.countLocked()
	b.ready.Signal()
	return s.countLocked(b.buf[before:])
}

// takeWantedLocked returns the streams that wait for room, if there is some.
func (b *Outbox) takeWantedLocked() []*Stream {
	if len(b.receipts.wanted) == 0 || !b.belowFeedLimitLocked() {
		return nil
	}
	wanted := b.receipts.wanted
	b.receipts.wanted = nil
	for _, s := range wanted {
		s.wanted = false
	}
	return wanted
}

// reportSent reports the messages that end within the first sent bytes of a buffer, and room to the streams in wanted.
func reportSent(all []receipt, sent int, wanted []*Stream) {
	for i := 0; i < len(all) && all[i].end <= sent; {
		first := i
		for i < len(all) && all[i].end <= sent && all[i].stream == all[first].stream {
			i++
		}
		all[first].stream.sent(i - first)
	}
	clear(all) // ended streams must not stay in memory
	for _, s := range wanted {
		s.sent(0)
	}
}
