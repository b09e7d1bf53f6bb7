package table

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Plugins prints a row for each plugin of a broker.
func (p Printer) Plugins(plugins []answer.Plugin) {
	t := New(p.Out)
	t.Row("PLUGIN", "VERSION", "STATE", "PID", "RESTARTS", "MEMORY", "")
	for _, one := range plugins {
		origin := ""
		if !one.Shipped {
			origin = "third party"
		}
		t.Row(one.Kind+"/"+one.Name, one.Version, one.State, UnlessZero(int64(one.PID), decimal(one.PID)), decimal(one.Restarts), Memory(one.RSS), origin)
	}
	p.flush(t)
}

// UnlessZero returns text, or "" if n is 0.
func UnlessZero(n int64, text string) string {
	if n == 0 {
		return ""
	}
	return text
}

// Memory formats the memory of a process in whole KiB. It returns "" for 0 bytes.
func Memory(bytes int64) string { return UnlessZero(bytes, address.FormatBytes(bytes>>10<<10)) }

// Bridges prints a row for each flow of each bridge.
func (p Printer) Bridges(bridges []answer.Bridge) {
	t := New(p.Out)
	t.Row("BRIDGE", "DIRECTION", "FROM", "TO", "STATE", "MESSAGES", "PER SECOND", "LAG")
	for _, b := range bridges {
		if len(b.Flows) == 0 { // its process does not run
			t.Row(b.Name, "", "", "", b.State, "", "", "")
		}
		for _, f := range b.Flows {
			t.Row(b.Name, f.Direction, f.From, f.To, f.State, humanize.Comma(f.Messages), humanize.Comma(int64(f.Rate)), FlowLag(f.Lag))
		}
	}
	p.flush(t, "PER SECOND")
}

// FlowLag formats the lag of a bridge's flow. It returns "" for an unknown lag.
func FlowLag(n int64) string {
	if n < 0 {
		return ""
	}
	return humanize.Comma(n)
}

// Clients prints a row for each connection.
func (p Printer) Clients(all []answer.Connection, now time.Time) {
	size := func(n int64) string { return humanize.IBytes(uint64(n)) }
	t := New(p.Out)
	hasIdentities := slices.ContainsFunc(all, func(c answer.Connection) bool { return c.Identity != "" })
	row := func(identity string, cells ...string) {
		if hasIdentities { // the last column, so that the others keep their positions
			cells = append(cells, identity)
		}
		t.Row(cells...)
	}
	row("IDENTITY", "BROKER", "ADDRESS", "USER", "NAME", "LIBRARY", "AGE", "IDLE", "SUBS", "IN", "OUT", "PENDING")
	for _, c := range all {
		row(words.Name(c.Identity), decimal(c.Broker), c.Address, words.Name(c.User), words.Name(c.Name),
			words.Name(strings.TrimSpace(c.Protocol+" "+c.Lang+" "+c.Version)),
			words.Age(max(now.Sub(c.Start).Seconds(), c.IdleSeconds)), words.Age(c.IdleSeconds),
			decimal(c.Subscriptions), size(c.BytesIn), size(c.BytesOut), size(int64(c.PendingBytes)))
	}
	p.flush(t, "AGE", "OUT", "IN", "LIBRARY", "PENDING")
}

// Findings prints the results of doctor's checks, each with its fix. paint may add colour to the label of a state.
func (p Printer) Findings(all []answer.Finding, paint func(state, label string) string) {
	for _, f := range all {
		label := paint(f.State, fmt.Sprintf("%-4s", words.Visible(f.State)))
		fmt.Fprintf(p.Out, "%s  ", label) // not with Linef, which would escape the colour
		p.Linef("%-11s %s", f.Check, f.What)
		if f.Fix != "" {
			p.Linef("%18s→ %s", "", f.Fix)
		}
	}
}
