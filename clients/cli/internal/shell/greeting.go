package shell

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

// watchGreetings connects to all addresses of a target if greetingPatience passes before end is called. end reports
// whether a server has sent its greeting.
func watchGreetings(ctx context.Context, to *target.Target) (end func() bool) {
	ctx, cancel := context.WithCancel(ctx)
	var watchers sync.WaitGroup
	var hasGreeted atomic.Bool
	watchers.Go(func() {
		if backoff.Sleep(ctx, greetingPatience) != nil {
			return
		}
		all, _ := to.Addresses() // the client has accepted them
		for _, at := range all {
			watchers.Go(func() {
				if greets(ctx, at) {
					hasGreeted.Store(true)
				}
			})
		}
	})
	return func() bool {
		cancel()
		watchers.Wait()
		return hasGreeted.Load()
	}
}

func greets(ctx context.Context, at string) bool {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", at)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var verb [4]byte
	_, err = io.ReadFull(conn, verb[:])
	return err == nil && string(verb[:]) == "INFO"
}
