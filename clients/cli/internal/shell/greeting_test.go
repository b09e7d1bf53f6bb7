package shell

import (
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
)

// slowProxy passes the server's bytes at once, and the bytes of clients only after ConnectPatience has passed.
func slowProxy(t *testing.T, server string) (address string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	release := time.Now().Add(ConnectPatience + ConnectPause)
	var tasks sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		tasks.Wait()
	})
	tasks.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			upstream, err := net.Dial("tcp", server)
			if err != nil {
				t.Error(err)
				return
			}
			tasks.Go(func() { _, _ = io.Copy(client, upstream) })
			tasks.Go(func() {
				defer client.Close()
				defer upstream.Close()
				select {
				case <-time.After(time.Until(release)):
					_, _ = io.Copy(upstream, client)
				case <-t.Context().Done():
				}
			})
		}
	})
	return listener.Addr().String()
}

func TestDialWaitsLongerForAServerThatHasGreeted(t *testing.T) {
	server, err := tlfake.New()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	c, err := Dial(t.Context(), &target.Target{URL: slowProxy(t, server.Address())}, trunkline.WithPassword("u", "p"))
	if err != nil {
		t.Fatal(err)
	}
	_ = c.Close()
}
