package peer

import (
	"sync/atomic"
	"time"
)

// Traffic describes the open connections with one broker. The counts leave out heartbeats and message headers.
type Traffic struct {
	Start                   time.Time // start of the oldest connection
	LastReceived            time.Time // heartbeats count
	MessagesIn, MessagesOut int64
	BytesIn, BytesOut       int64
	Pending                 int // bytes that wait to be sent
}

// counts are the numbers of one connection.
type counts struct {
	start                 time.Time    // immutable
	lastReceived          atomic.Int64 // as the time since start
	messagesIn, bytesIn   atomic.Int64
	messagesOut, bytesOut int64 // guarded by wire.mu
}

func (c *counts) addReceived(bytes int) {
	c.messagesIn.Add(1)
	c.bytesIn.Add(int64(bytes))
}

func (c *counts) addSentLocked(kind Kind, bytes int) {
	if kind != kindBeat {
		c.messagesOut++
		c.bytesOut += int64(bytes)
	}
}

// AddTraffic adds the connections of both directions to the traffic of their brokers.
func (m *Mesh) AddTraffic(byBroker map[int32]Traffic) {
	for w, broker := range m.wires() {
		t := byBroker[broker]
		w.addTo(&t)
		byBroker[broker] = t
	}
}

func (w *wire) addTo(t *Traffic) {
	c := &w.counts
	if t.Start.IsZero() || c.start.Before(t.Start) {
		t.Start = c.start
	}
	if last := c.start.Add(time.Duration(c.lastReceived.Load())); last.After(t.LastReceived) {
		t.LastReceived = last
	}
	t.MessagesIn += c.messagesIn.Load()
	t.BytesIn += c.bytesIn.Load()
	t.Pending += w.waiting()
	w.mu.Lock()
	defer w.mu.Unlock()
	t.MessagesOut += c.messagesOut
	t.BytesOut += c.bytesOut
}
