package groups

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// clientMain is memberMain with the Go client.
func clientMain(addressFile string) int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var d net.Dialer
	c, err := trunkline.Dial(ctx, "127.0.0.1:1", trunkline.WithBackoff(5*time.Millisecond, 200*time.Millisecond),
		trunkline.WithDialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
			address, err := os.ReadFile(addressFile)
			if err != nil {
				return nil, err
			}
			return d.DialContext(ctx, network, string(address))
		}))
	if err != nil {
		return 1
	}
	defer func() { _ = c.Close() }()
	each := func(what string) func(context.Context, *trunkline.GroupConsumer, []trunkline.GroupPartition) {
		return func(_ context.Context, _ *trunkline.GroupConsumer, all []trunkline.GroupPartition) {
			for _, p := range all {
				fmt.Printf("%s %s/%d %d\n", what, p.Topic, p.Partition, p.Position)
			}
		}
	}
	g, err := c.NewGroupConsumer(ctx, "g", []string{"load"}, trunkline.WithSession(session), trunkline.WithCommitInterval(100*time.Millisecond),
		trunkline.OnAssigned(each("assign")), trunkline.OnRevoked(each("revoke")), trunkline.OnLost(each("revoke")))
	if err != nil {
		return 1
	}
	fmt.Println("join")
	for r, err := range g.Records(ctx) {
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "group consumer:", err)
			continue
		}
		fmt.Printf("read %s/%d %d %s\n", r.Topic, r.Partition, r.Offset, r.Value)
	}
	if err := g.Close(); err != nil {
		fmt.Println("lost", "close")
	}
	return 0
}
