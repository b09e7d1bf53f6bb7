package replica

import "maps"

// Silence is one broker's failure detector for the other brokers. It counts polls instead of measuring time, so a broker
// that was itself paused, or got no CPU time, does not blame the others. The zero value has seen no poll. Values are
// immutable.
type Silence struct {
	limit int
	// missed counts the polls in a row without data. It lacks the brokers that have never sent any, because then the
	// fault may as well be in this broker's configuration.
	missed map[int32]int
	// connected counts the polls since this broker last seemed to be cut off.
	connected int
}

// Poll is an observation of the connections to other brokers.
type Poll struct {
	Senders map[int32]bool // brokers from which data has arrived since the previous poll
	Others  []int32        // the registered brokers, except this broker
	Limit   int            // the silence timeout, in polls
}

// After returns the state after a poll, and the brokers that have reached the timeout with it.
func (s Silence) After(p Poll) (next Silence, timedOut []int32) {
	next = Silence{limit: p.Limit, missed: make(map[int32]int), connected: s.connected + 1}
	maps.Copy(next.missed, s.missed)
	for broker := range next.missed {
		next.missed[broker]++
	}
	for broker := range p.Senders {
		next.missed[broker] = 0
	}
	late := 0
	for _, broker := range p.Others {
		if next.isLate(broker) {
			late++
		}
		if next.missed[broker] == p.Limit {
			timedOut = append(timedOut, broker)
		}
	}
	if registered := len(p.Others) + 1; 2*late > registered {
		next.connected = 0
	}
	return next, timedOut
}

// isLate reports whether a broker is at least close to the timeout. Connections that are cut at the same moment can
// reach the timeout in different polls.
func (s Silence) isLate(broker int32) bool {
	missed, isKnown := s.missed[broker]
	return !isKnown || 4*missed >= 3*s.limit
}

// Suspects reports whether a broker has reached the timeout. A broker that gets no data from most of the cluster is
// probably cut off itself, and suspects no other broker. That lasts for one more timeout, because its connections do not
// return at the same moment.
func (s Silence) Suspects(broker int32) bool {
	return s.limit > 0 && s.missed[broker] >= s.limit && s.connected >= s.limit
}
