// Package doctor has the checks of trunkline doctor that need only the answers of a server. The CLI runs them through
// its client. The server runs them for its console, as the asking user. Both implement Source.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Patience limits each request.
const Patience = 3 * time.Second

// Report collects findings. Its zero value is empty.
type Report struct {
	findings  []answer.Finding
	source    Source
	network   Network                // nil inside a broker
	group     string                 // that is being checked
	brokers   int                    // in the cluster; 0: the server is alone
	members   []answer.ClusterBroker // nil without a cluster
	offline   map[string]bool        // partitions that the check of the cluster has reported, by address
	copies    map[string]bool        // the read-only copies of mirrors, by topic name
	hasEarly  bool                   // the check of the cluster has reported topics with one replica
	hasFaults bool                   // it has reported any fault
	largest   struct {               // the partition on disk that has the most bytes
		address string
		bytes   int64
	}
}

// Examine checks the plugins, cluster, topics, groups, transactions, bridges, mirrors and schema registry of a server. network is nil
// inside a broker.
func (d *Report) Examine(ctx context.Context, source Source, network Network) {
	d.source = source
	d.network = network
	began := time.Now()
	first := len(d.findings)
	info := d.cluster(ctx)
	checks := []namedCheck{
		{"brokers", func(ctx context.Context) { d.eachBroker(ctx, info) }},
		{"topics", d.topics}, {"groups", d.groups}, {"transactions", d.transactions}, {"bridges", d.bridges}, {"mirrors", d.mirrors}, {"schemas", d.schemas},
	}
	limit := hurryTime
	restart := func(now *answer.Cluster) {
		info = now
		d.findings = d.findings[:first] // they are out of date, or come from interrupted requests
		d.group = ""
		d.addCluster(info)
		limit = min(limit, answerTime-time.Since(began))
	}
	if info == nil || !lacksVotingBrokers(info) {
		lost := d.watchVoters(ctx, info, lacksVotingBrokers, func(ctx context.Context) {
			ofCluster := slices.Clone(d.findings[first:]) // they follow those of the plugins
			d.findings = d.findings[:first]
			d.plugins(ctx)
			d.findings = append(d.findings, ofCluster...)
			for _, c := range checks {
				c.run(ctx)
			}
		})
		if lost == nil {
			return
		}
		restart(lost)
	}
	checks = slices.Insert(checks, 1, namedCheck{"plugins", d.plugins})
	var skipped string
	if lacksMajority(info) {
		skipped = d.hurry(ctx, limit, checks)
	} else if lost := d.watchVoters(ctx, info, lacksMajority, func(ctx context.Context) {
		skipped = d.hurry(ctx, limit, checks)
		_ = backoff.Sleep(ctx, answerTime+watchEvery-time.Since(began)) // a broker may miss its peers before it misses their votes
	}); lost != nil {
		restart(lost)
		skipped = d.hurry(ctx, limit, checks)
	}
	if skipped != "" && lacksMajority(info) {
		d.Note("cluster", "run doctor again when a majority of the voters is running", "not checked, because requests wait for the missing voters: %s", skipped)
	} else if skipped != "" {
		d.Note("cluster", "run doctor again when the brokers are running", "not checked, because requests wait for the missing brokers: %s", skipped)
	}
}

type namedCheck struct {
	name string
	run  func(context.Context)
}

const (
	// hurryTime limits all further checks while the voters have no majority, because many requests then wait for a timeout.
	hurryTime = 1500 * time.Millisecond
	// answerTime is the age of an examination from which no check is repeated after the loss of the majority.
	answerTime = 4 * time.Second
)

// hurry runs the checks that end within limit, and returns the names of the others.
func (d *Report) hurry(ctx context.Context, limit time.Duration, checks []namedCheck) string {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var skipped []string
	for _, c := range checks {
		before := len(d.findings)
		if ctx.Err() == nil {
			c.run(ctx)
		}
		if ctx.Err() != nil {
			d.findings = d.findings[:before]
			skipped = append(skipped, c.name)
		}
	}
	d.group = ""
	return strings.Join(skipped, ", ")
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
	refusal, ok := errors.AsType[*errcode.Error](err)
	if !ok || refusal.Code != errcode.NotAllowed {
		return false
	}
	what := refusal.Text()
	hint := ""
	if i := strings.LastIndex(what, "; "); i >= 0 { // as clients split it
		what, hint = what[:i], what[i+len("; "):]
	}
	d.Note(check, hint, "not checked: %s", what)
	return true
}

// fixRetry is the advice after a failed request.
const fixRetry = "try again; if it persists, the server's log has details"

// FixFull is replaced by the result of freeing after all topics were checked.
const FixFull = "full"

// freeing returns the advice for a full disk.
func (d *Report) freeing() string {
	if d.brokers > 1 { // a trim would also empty the replicas that have room
		return "add space, or delete other files on that disk; the broker continues automatically within seconds"
	}
	if d.largest.address == "" {
		advice, _ := errcode.StorageFull.Advice()
		return advice.Fix
	}
	topic, _, _ := strings.Cut(d.largest.address, "/")
	return fmt.Sprintf("free or add space, or delete records: trunkline topic trim %s@latest deletes all records of the largest partition, "+
		"%s; trunkline topic alter %s --set retention.bytes=SIZE deletes its oldest records, in whole segments; publishing "+
		"continues automatically within seconds",
		d.largest.address, humanize.IBytes(uint64(d.largest.bytes)), topic)
}
