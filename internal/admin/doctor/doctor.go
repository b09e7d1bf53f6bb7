// Package doctor has the checks of trunkline doctor that need only the answers of a server. The CLI runs them through
// its client. The server runs them for its console, as the asking user. Both implement Source.
package doctor

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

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
	d.findings[len(d.findings)-1].IsForbidden = true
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
		errcode.Quote(d.largest.address), humanize.IBytes(uint64(d.largest.bytes)), errcode.Quote(topic))
}
