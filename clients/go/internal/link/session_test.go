package link

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/line"
)

func TestConnectSharesItsTimeAmongServers(t *testing.T) {
	delays := map[string]time.Duration{"silent": time.Hour, "slow": 6 * time.Second}
	for servers, want := range map[string]string{ // the attempts of two dialers
		"silent silent good": "silent silent good good",
		"slow dead":          "slow dead slow slow dead slow",
		"slow":               "slow slow",
	} {
		synctest.Test(t, func(t *testing.T) {
			var tried []string
			o := &Options{Servers: strings.Fields(servers), Log: slog.New(slog.DiscardHandler), Connected: func(string, string, int) {}}
			o.Connect = func(ctx context.Context, b Broker) (net.Conn, *line.FrameParser, error) {
				if tried = append(tried, b.Address); b.Address == "dead" {
					return nil, nil, net.ErrClosed
				}
				select {
				case <-time.After(delays[b.Address]):
				case <-ctx.Done():
				}
				return nil, nil, ctx.Err()
			}
			for range 2 {
				ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
				d := NewDialer(o, "test", false)
				if _, _, _, err := d.Connect(ctx); err != nil {
					t.Errorf("%s: %v", servers, err)
				}
				cancel()
			}
			if got := strings.Join(tried, " "); got != want {
				t.Errorf("%s: tried %s", servers, got)
			}
		})
	}
}
