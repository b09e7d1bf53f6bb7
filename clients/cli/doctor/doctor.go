// Package doctor runs the checks of trunkline doctor that need only a connection.
//
// Deprecated: the programs do not use this package. Run trunkline doctor --json.
package doctor

import (
	"context"
	"net"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/remote"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/doctor"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Patience limits each request.
const Patience = doctor.Patience

// FixFull is replaced by the advice for a full disk.
const FixFull = doctor.FixFull

// Report collects findings. Its zero value is empty.
type Report struct{ doctor.Report }

// Examine checks the plugins, cluster, topics, groups and bridges of a server.
func (d *Report) Examine(ctx context.Context, c *trunkline.Client) {
	broker := remote.Broker{Client: c}
	d.Report.Examine(ctx, broker, broker)
}

// Inside examines a server without connecting to other brokers. dial returns a connection that needs no login.
func Inside(ctx context.Context, dial func() (net.Conn, error)) []answer.Finding {
	var d doctor.Report
	limit, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	c, err := trunkline.Dial(limit, "localhost", trunkline.WithoutRetry(), trunkline.WithName("doctor"),
		trunkline.WithDialer(func(context.Context, string, string) (net.Conn, error) { return dial() }))
	if err != nil {
		d.Fail("connection", "try again; if it persists, the server's log has details", "%v", err)
		return d.Findings()
	}
	defer c.Close()
	d.Examine(ctx, remote.Broker{Client: c}, nil)
	return d.Findings()
}
