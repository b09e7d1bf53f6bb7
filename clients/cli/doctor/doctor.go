// Package doctor has the checks of trunkline doctor that need only a connection. The server runs them for its console.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Patience limits each request.
const Patience = 3 * time.Second

// Report collects findings. Its zero value is empty.
type Report struct {
	findings []answer.Finding
	inside   bool                      // it runs in a broker, and has no login for the others
	group    string                    // that is being checked
	brokers  int                       // in the cluster; 0: the server is alone
	members  []trunkline.ClusterBroker // nil without a cluster
	offline  map[string]bool           // partitions that the check of the cluster has reported, by address
	largest  struct {                  // the partition on disk that has the most bytes
		address string
		bytes   int64
	}
}

// Examine checks the plugins, cluster, topics, groups and bridges of a server.
func (d *Report) Examine(ctx context.Context, c *trunkline.Client) {
	d.plugins(ctx, c)
	d.cluster(ctx, c)
	d.topics(ctx, c)
	d.groups(ctx, c)
	d.bridges(ctx, c)
}

// Inside examines the server that calls it. dial returns a connection that needs no login.
func Inside(ctx context.Context, dial func() (net.Conn, error)) []answer.Finding {
	d := Report{inside: true}
	limit, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	c, err := trunkline.Dial(limit, "localhost", trunkline.WithoutRetry(), trunkline.WithName("doctor"),
		trunkline.WithDialer(func(context.Context, string, string) (net.Conn, error) { return dial() }))
	if err != nil {
		d.Fail("connection", "try again; if it stays, the server's log says more", "%v", err)
		return d.Findings()
	}
	defer c.Close()
	d.Examine(ctx, c)
	return d.Findings()
}

// Findings returns the findings in their order. Call it after the last check.
func (d *Report) Findings() []answer.Finding {
	for i, f := range d.findings {
		if f.Fix == FixFull {
			d.findings[i].Fix = d.freeing()
		}
	}
	return d.findings
}

func (d *Report) add(state, check, fix, what string) {
	d.findings = append(d.findings, answer.Finding{Check: check, State: state, What: what, Fix: fix, Group: d.group})
}

// OK adds a check that has passed.
func (d *Report) OK(check, what string, args ...any) {
	d.add(answer.FindingOK, check, "", fmt.Sprintf(what, args...))
}

// Note adds a finding that needs no action, as far as can be seen.
func (d *Report) Note(check, fix, what string, args ...any) {
	d.add(answer.FindingNote, check, fix, fmt.Sprintf(what, args...))
}

// Warn adds a warning.
func (d *Report) Warn(check, fix, what string, args ...any) {
	d.add(answer.FindingWarn, check, fix, fmt.Sprintf(what, args...))
}

// Fail adds an error.
func (d *Report) Fail(check, fix, what string, args ...any) {
	d.add(answer.FindingFail, check, fix, fmt.Sprintf(what, args...))
}

// isForbidden reports whether err is a missing permission, and then notes that the check was left out.
func (d *Report) isForbidden(check string, err error) bool {
	refusal, ok := errors.AsType[*trunkline.ServerError](err)
	if ok = ok && refusal.Code == errcode.NotAllowed; ok {
		d.Note(check, refusal.Hint(), "not checked: %s", refusal.What())
	}
	return ok
}

// FixFull is replaced by the result of freeing after all topics were checked.
const FixFull = "full"

// freeing returns the advice for a full disk.
func (d *Report) freeing() string {
	if d.brokers > 1 { // a trim would also empty the replicas that have room
		return "add space, or delete other files on that disk; the broker continues by itself within seconds"
	}
	if d.largest.address == "" {
		advice, _ := errcode.StorageFull.Advice()
		return advice.Fix
	}
	topic, _, _ := strings.Cut(d.largest.address, "/")
	return fmt.Sprintf("free or add space, or delete records: trunkline topic trim %s@latest deletes all of the largest partition, %s; "+
		"trunkline topic alter %s --set retention.bytes=SIZE its oldest ones, in whole segments; publishing goes on by itself within seconds",
		d.largest.address, humanize.IBytes(uint64(d.largest.bytes)), topic)
}
