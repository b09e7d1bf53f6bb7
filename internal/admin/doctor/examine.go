package doctor

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

const (
	// hurryTime limits all further checks while the voters have no majority, because many requests then wait for a timeout.
	hurryTime = 1500 * time.Millisecond
	// answerTime is the age of an examination from which no check is repeated after the loss of the majority.
	answerTime = 4 * time.Second
)

// examination runs the checks, and starts them again with a time limit if the cluster loses its voters meanwhile.
type examination struct {
	report  *Report
	began   time.Time
	first   int             // the index of its first finding
	cluster *answer.Cluster // nil without a response
	limit   time.Duration   // for all checks in runQuickly
	skipped []string        // the checks that have exceeded the limit
}

// Examine checks the plugins, cluster, topics, groups, transactions, bridges, mirrors and schema registry of a server.
// network is nil inside a broker.
func (d *Report) Examine(ctx context.Context, source Source, network Network) {
	d.source = source
	d.network = network
	e := examination{report: d, began: time.Now(), first: len(d.findings), limit: hurryTime}
	e.cluster = d.cluster(ctx)
	if e.runUnless(ctx, lacksVotingBrokers, e.runAll) {
		return
	}
	hasMajority := e.runUnless(ctx, lacksMajority, func(ctx context.Context) {
		e.runQuickly(ctx)
		_ = backoff.Sleep(ctx, answerTime+watchEvery-time.Since(e.began)) // a broker may miss its peers before it misses their votes
	})
	if hasMajority {
		e.noteSkipped("brokers", "run doctor again when the brokers are running")
		return
	}
	e.runQuickly(ctx)
	e.noteSkipped("voters", "run doctor again when a majority of the voters is running")
}

// runUnless reports whether checks has run to its end. If isLost becomes true before that, the findings are replaced by
// those about the cluster's new state.
func (e *examination) runUnless(ctx context.Context, isLost func(*answer.Cluster) bool, checks func(context.Context)) bool {
	if e.cluster != nil && isLost(e.cluster) {
		return false
	}
	d := e.report
	lost := d.watchVoters(ctx, e.cluster, isLost, checks)
	if lost == nil {
		return true
	}
	e.cluster = lost
	e.limit = min(e.limit, answerTime-time.Since(e.began))
	d.findings = d.findings[:e.first]
	d.group = ""
	d.addCluster(lost)
	return false
}

type namedCheck struct {
	name string
	run  func(context.Context)
}

// checks leaves out the check of the plugins, whose position varies.
func (e *examination) checks() []namedCheck {
	d := e.report
	return []namedCheck{
		{"brokers", func(ctx context.Context) { d.eachBroker(ctx, e.cluster) }},
		{"topics", d.topics},
		{"groups", d.groups},
		{"transactions", d.transactions},
		{"bridges", d.bridges},
		{"mirrors", d.mirrors},
		{"owners", d.owners},
		{"schemas", d.schemas},
		{"providers", d.providers},
	}
}

// runAll lists the findings about the plugins before those about the cluster.
func (e *examination) runAll(ctx context.Context) {
	d := e.report
	ofCluster := slices.Clone(d.findings[e.first:])
	d.findings = d.findings[:e.first]
	d.plugins(ctx)
	d.findings = append(d.findings, ofCluster...)
	for _, c := range e.checks() {
		c.run(ctx)
	}
}

// runQuickly keeps only the findings of the checks that end within the limit.
func (e *examination) runQuickly(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, e.limit)
	defer cancel()
	d := e.report
	e.skipped = nil
	for _, c := range slices.Insert(e.checks(), 1, namedCheck{"plugins", d.plugins}) {
		before := len(d.findings)
		if ctx.Err() == nil {
			c.run(ctx)
		}
		if ctx.Err() != nil {
			d.findings = d.findings[:before]
			e.skipped = append(e.skipped, c.name)
		}
	}
	d.group = ""
}

func (e *examination) noteSkipped(missing, fix string) {
	if len(e.skipped) > 0 {
		e.report.Note("cluster", fix, "not checked, because requests wait for the missing %s: %s", missing, strings.Join(e.skipped, ", "))
	}
}
