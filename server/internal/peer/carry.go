package peer

import (
	"bufio"

	"github.com/trunkline-mq/trunkline/server/internal/carry"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// IsLone reports whether no other message has arrived or is likely to, so that the reader may work on this one. Like Carry,
// it is only for the callback that gets the message.
func (m *Message) IsLone() bool {
	if m.from == nil || transport.IsFramed(m.from.nc) {
		return false
	}
	in, ok := m.from.in.(*bufio.Reader)
	isLast := ok && in.Buffered() == 0 && len(m.Body) < in.Size() // a larger body bypasses the buffer
	return isLast && !m.from.hasBursts()
}

// Carry makes the connection's reader carry out work as soon as the callback has returned.
func (m *Message) Carry(work carry.Work) { m.from.carried = work }

func (w *wire) hasBursts() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.bursts
}

// receive passes messages to handle until the connection or handle fails.
func (w *wire) receive(handle func(Message) error) (err error) {
	read := func() carry.Work {
		for err == nil && w.carried == nil {
			var m Message
			if m, err = w.read(); err == nil {
				err = handle(m)
			}
		}
		work := w.carried
		w.carried = nil
		return work
	}
	carry.Run(read(), read)
	return err
}
