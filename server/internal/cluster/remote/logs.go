package remote

import (
	"sync"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// Logs holds the logs of all partitions that other brokers lead. It is safe for concurrent use.
type Logs struct {
	link func(broker int32) *peer.Link // nil result: the broker is not registered

	mu  sync.Mutex
	all map[key]*Log
}

// NewLogs returns an empty set. link finds the connection to a broker.
func NewLogs(link func(broker int32) *peer.Link) *Logs {
	return &Logs{link: link, all: make(map[key]*Log)}
}

// Open returns the log of a partition that a broker leads. The caller closes it.
func (s *Logs) Open(part storage.Partition, leader int32) *Log {
	l := &Log{part: part, leader: leader, logs: s, pending: make(map[*pending]struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all[keyOf(part)] = l
	return l
}

func (s *Logs) remove(l *Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all[keyOf(l.part)] == l {
		delete(s.all, keyOf(l.part))
	}
}

// Moved passes a message of KindMoved on to the log. The caller frees it. A message that cannot be read ends the
// connection.
func (s *Logs) Moved(broker int32, m *peer.Message) {
	var now state
	h, rest, err := parseHead(m.Body)
	if err == nil {
		now, rest, err = parseState(rest)
	}
	if err != nil {
		m.Reject(err)
		return
	}
	s.mu.Lock()
	l := s.all[h.key]
	s.mu.Unlock()
	if l == nil || l.Leader() != broker {
		return
	}
	if len(rest) > 0 {
		if err := l.noteRemoved(rest); err != nil {
			m.Reject(err)
			return
		}
	}
	if err := l.note(now); err != nil {
		m.Reject(err)
	}
}

// Connected reports that a broker can be reached again.
func (s *Logs) Connected(broker int32) {
	s.mu.Lock()
	var logs []*Log
	for _, l := range s.all {
		if l.Leader() == broker {
			logs = append(logs, l)
		}
	}
	s.mu.Unlock()
	for _, l := range logs {
		l.connected()
	}
}
