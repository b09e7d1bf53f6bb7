package quorum

import (
	"bufio"
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"
)

// listen returns a listener that closes with the test.
func listen(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func TestAddressThatHasLedToAnotherBrokerIsDialledAgain(t *testing.T) {
	t.Parallel()
	k, err := deriveKeys([][]byte{[]byte("the secret of this test")})
	if err != nil {
		t.Fatal(err)
	}
	for _, stale := range []string{"self", "third"} {
		t.Run(stale, func(t *testing.T) {
			t.Parallel()
			name := listen(t) // stands for a host name, and leads to the plugin in target
			voters := []string{"self:1", name.Addr().String(), listen(t).Addr().String()}
			plugins := make(map[string]net.Listener)
			var self *mesh
			for i, process := range []string{"self", "second", "third"} {
				m := newMesh(k, nil, status{Process: process, Address: voters[i]})
				if i == 0 {
					m.voters = voters
					self = m
				}
				l := listen(t)
				plugins[process] = l
				t.Cleanup(start(func(ctx context.Context) { m.run(ctx, l, func(string, net.Conn) {}) }))
			}
			var target atomic.Value
			target.Store(plugins[stale].Addr().String())
			go acceptAll(name, func(nc net.Conn) {
				_, _ = bufio.NewReader(nc).ReadString('\n')
				if plugin, err := net.Dial("tcp", target.Load().(string)); err == nil {
					Join(nc, plugin)
				}
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			for _, want := range []string{stale, "second"} {
				for self.view().listed[1].process != want {
					if !self.changed.Wait(ctx, nil) {
						t.Fatalf("the address does not lead to %s: %+v", want, self.view().listed)
					}
				}
				target.Store(plugins["second"].Addr().String())
			}
		})
	}
}
