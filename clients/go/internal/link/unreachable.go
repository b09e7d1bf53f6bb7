package link

import (
	"context"
	"encoding/json"
	"net"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// UnreachableError ends a link whose broker answers neither the client nor the other brokers.
type UnreachableError struct {
	reachable []string // addresses of the other brokers
}

func (*UnreachableError) Error() string {
	return "the broker does not answer, and the other brokers cannot reach it"
}

// WatchBroker returns when the link has ended, or at once if its address is not that of a cluster. While an answer is
// overdue, it requests the METADATA of a topic from several brokers, and returns an error if they cannot reach this
// link's broker. So a broker that is only slow keeps its clients.
func (l *Link) WatchBroker(address, topic string) (verdict *UnreachableError) {
	id, inCluster := l.opt.Known.ids.Load(address)
	if !inCluster || l.opt.Once {
		return nil
	}
	watching, stop := Until(context.Background(), l.dying)
	defer stop()
	reads := l.reads.Load()
	wasWaiting := false
	Watch(watching.Done(), func(ctx context.Context) bool {
		before := reads
		reads = l.reads.Load()
		if reads != before || !wasWaiting {
			if reads == before {
				_ = l.Send("PING", Request{Ping: true}) // it fails only if the link has ended
			}
			wasWaiting = l.isWaiting()
			return false
		}
		found := findUnreachable(l.opt.Survey(ctx, "METADATA "+topic), id.(int32))
		if found != nil && l.reads.Load() == reads {
			verdict = found
			stop()
		}
		return true
	})
	return verdict
}

// isWaiting reports whether a request has no answer yet.
func (l *Link) isWaiting() bool {
	l.out.Lock()
	defer l.out.Unlock()
	return l.out.pending.count > 0
}

// findUnreachable returns an error if an answer to METADATA reports a broker as unreachable. It ignores the answer of a
// broker that seems to be cut off itself.
func findUnreachable(answers [][]byte, broker int32) *UnreachableError {
	for _, data := range answers {
		var m answer.Metadata
		if json.Unmarshal(data, &m) != nil || !slices.Contains(m.Unreachable, broker) {
			continue
		}
		var reachable []string
		for _, b := range m.Brokers {
			if !slices.Contains(m.Unreachable, b.ID) {
				reachable = append(reachable, net.JoinHostPort(b.Host, strconv.Itoa(b.Port)))
			}
		}
		if 2*len(reachable) >= len(m.Brokers) {
			return &UnreachableError{reachable}
		}
	}
	return nil
}

// Avoid makes the next connection begin with a broker that was reachable.
func (d *Dialer) Avoid(e *UnreachableError) {
	d.server++
	if i := slices.IndexFunc(d.opt.servers(), func(b Broker) bool { return slices.Contains(e.reachable, b.Address) }); i >= 0 {
		d.server = i
	}
}
