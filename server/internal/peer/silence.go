package peer

// Senders adds to a set the brokers from which bytes have arrived since the previous call. A part of a message counts,
// so that a slow link is not mistaken for a silent broker.
func (m *Mesh) Senders(set map[int32]bool) {
	for w, broker := range m.wires() {
		if w.received.Swap(false) {
			set[broker] = true
		}
	}
}

// Disconnect ends the connections to and from a silent broker, so that no request waits for it. The link connects again.
func (m *Mesh) Disconnect(broker int32) {
	for w, other := range m.wires() {
		if other == broker {
			w.close(errSilent)
		}
	}
}

// wires returns the open connections in both directions, each with the broker at its other end.
func (m *Mesh) wires() map[*wire]int32 {
	all := make(map[*wire]int32)
	for _, l := range m.Links() {
		if w := l.current(); w != nil {
			all[w] = l.broker
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for p := range m.peers {
		all[p.wire] = p.Broker
	}
	return all
}
