package jsapi

import (
	"sync"

	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// statusMoved ends a request for messages when the consumer moves to another broker. Libraries then repeat the request.
const statusMoved = "409 Leadership Change"

// forwardedMax limits the consumers for which one connection's requests are stored. For others, the client notices a
// lost request by its timeout or by missing heartbeats.
const forwardedMax = 1024

// ForwardedPulls stores the newest request for messages that a connection has sent to each consumer of another broker.
// If that broker dies, it cannot end the requests itself. The type is safe for concurrent use, and the zero value is
// ready.
type ForwardedPulls struct {
	mu    sync.Mutex
	pulls map[string]*forwardedPull // by the subject of the request
}

type forwardedPull struct {
	reply   []byte
	elected <-chan struct{}
	unsent  bool
}

// Note stores a request. elected is closed when the groups get their next coordinator.
func (f *ForwardedPulls) Note(subject, reply []byte, elected <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.pulls[string(subject)]
	if p == nil {
		if len(f.pulls) >= forwardedMax {
			return
		}
		if f.pulls == nil {
			f.pulls = make(map[string]*forwardedPull)
		}
		p = &forwardedPull{}
		f.pulls[string(subject)] = p
	}
	p.reply, p.elected, p.unsent = append(p.reply[:0], reply...), elected, false
}

// NoteUnsent marks the newest request to a subject as not sent, because the coordinator cannot be reached.
func (f *ForwardedPulls) NoteUnsent(subject []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p := f.pulls[string(subject)]; p != nil {
		p.unsent = true
	}
}

// NoteAllUnsent works like NoteUnsent for all requests.
func (f *ForwardedPulls) NoteAllUnsent() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.pulls {
		p.unsent = true
	}
}

// EndLost ends the requests that were not sent, or were sent before the present coordinator was elected.
func (f *ForwardedPulls) EndLost(to *live.Router) {
	var lost [][]byte
	f.mu.Lock()
	for subject, p := range f.pulls {
		select {
		case <-p.elected:
		default:
			if !p.unsent {
				continue
			}
		}
		lost = append(lost, p.reply)
		delete(f.pulls, subject)
	}
	f.mu.Unlock()
	for _, reply := range lost {
		to.PublishOnce(&live.Cache{}, &live.Message{Subject: reply, Header: status(statusMoved)})
	}
}
