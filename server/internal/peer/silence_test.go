package peer

import (
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
)

func TestSendersCountsAPartOfAMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		m, w := New(Options{}), newWire(far, far)
		m.peers[&Peer{Identity: Identity{Broker: 2}, wire: w}] = struct{}{}
		var reader sync.WaitGroup
		reader.Go(func() {
			if _, err := w.read(); !errors.Is(w.reason(err), errSilent) {
				t.Errorf("the read ended with %v", err)
			}
		})
		m.Senders(make(map[int32]bool))
		for _, sends := range []bool{false, true, true, false} {
			if sends {
				_, _ = near.Write([]byte{0}) // a failure shows below
			}
			synctest.Wait()
			senders := make(map[int32]bool)
			m.Senders(senders)
			if senders[2] != sends {
				t.Errorf("got %v, want %v", senders[2], sends)
			}
		}
		m.Disconnect(2)
		reader.Wait()
	})
}
