// Package settings tries every setting of topics, streams, groups, consumers and users through each protocol that can
// set it, with values at and beyond its limits. It checks these properties:
//
//   - A refused request leaves the stored state unchanged, and the name of a refused creation stays free.
//   - An accepted value is not replaced by another value.
//   - The stored state is the same after a restart, and after a backup and a restore into a new server.
//
// The tests take the names of the settings from the server, so a new setting fails them until it has values here.
package settings

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// object is JSON, or settings by name.
type object = map[string]any

// trial has the values to try for one setting.
type trial struct {
	values []any
	needs  object // other settings without which every value would be refused
}

func try(values ...any) trial { return trial{values, object{}} }

func (t trial) with(needs object) trial { return trial{t.values, needs} }

// state has the parts of what a server stores and reports about one topic, group or user.
type state map[string]any

// suite tries the settings of one kind of thing through one protocol.
type suite struct {
	inCluster bool
	prepare   func(*server)          // may be nil
	known     func(*server) []string // the names of all settings
	trials    map[string]trial
	// create and alter return the refusal, or nil.
	create, alter func(s *server, name string, settings object) error
	read          func(s *server, name string) state
	// applied returns the value of a setting that is in effect, or nil if the state does not show it. It may be nil.
	applied func(st state, key string, given any) any
}

// run is a suite in progress.
type run struct {
	suite
	server *server
	last   map[string]string // the last request for each name, also for the refused names
}

func (s suite) run(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		r := &run{suite: s, server: startServer(t, s.inCluster), last: make(map[string]string)}
		if s.prepare != nil {
			s.prepare(r.server)
		}
		keys := slices.Sorted(maps.Keys(s.trials))
		if diff := cmp.Diff(slices.Sorted(slices.Values(s.known(r.server))), keys); diff != "" {
			t.Fatalf("the settings of the server (-) and of the test (+) differ:\n%s", diff)
		}
		for _, key := range keys {
			r.trySetting(key)
		}
		before := r.readAll()
		r.server.restart()
		r.compareAll("a restart", before)
		dir := t.TempDir()
		scenario.Must(t, r.server.runCLI("backup", dir))
		testcluster.Kill(r.server.cluster.Brokers...)
		r.server = startServer(t, s.inCluster)
		scenario.Must(t, r.server.runCLI("restore", dir))
		r.compareAll("a restore", before)
	})
}

// trySetting gives each value to a creation and to a change. Each accepted value stays in a thing of its own.
func (r *run) trySetting(key string) {
	trial := r.trials[key]
	accepted := 0
	name := "" // names a thing that has only the needed settings
	for _, value := range trial.values {
		settings := maps.Clone(trial.needs)
		settings[key] = value
		created := r.newName()
		if r.request("create", created, key, settings) {
			accepted++
			created = r.newName()
		}
		if name == "" {
			name = created
			if err := r.create(r.server, name, trial.needs); err != nil {
				r.server.t.Errorf("a valid creation fails after %q: %.300v", r.last[name], err)
				name = ""
				continue
			}
			r.last[name] = "create with " + brief(trial.needs)
		}
		if r.request("alter", name, key, settings) {
			accepted++
			name = ""
		}
	}
	if accepted == 0 {
		r.server.t.Errorf("no value of %s is accepted", key)
	}
}

func (r *run) newName() string {
	name := fmt.Sprint("n", len(r.last))
	r.last[name] = "nothing"
	return name
}

// request sends one creation or change, checks the state after it, and reports whether it was accepted.
func (r *run) request(verb, name, key string, settings object) bool {
	t := r.server.t
	send := r.create
	if verb == "alter" {
		send = r.alter
	}
	what := fmt.Sprintf("%s with %s=%s", verb, key, brief(settings[key]))
	before := r.read(r.server, name)
	err := send(r.server, name, settings)
	after := r.read(r.server, name)
	if err != nil {
		r.last[name] += ", refused " + what
		if diff := cmp.Diff(before, after); diff != "" {
			t.Errorf("%s is refused with %.200q, but changes the state:\n%.2000s", what, err, diff)
		}
		return false
	}
	r.last[name] = what
	if len(after) == 0 {
		t.Errorf("%s is accepted, but nothing exists", what)
	}
	if r.applied == nil {
		return true
	}
	if got := r.applied(after, key, settings[key]); got != nil && meaning(string(encode(got))) != meaning(named(string(encode(settings[key])), name)) {
		t.Errorf("%s is accepted, but %s applies", what, brief(got))
	}
	return true
}

func (r *run) readAll() map[string]state {
	all := make(map[string]state)
	for name := range r.last {
		all[name] = r.read(r.server, name)
	}
	return all
}

func (r *run) compareAll(event string, before map[string]state) {
	after := r.readAll()
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if diff := cmp.Diff(before[name], after[name]); diff != "" {
			r.server.t.Errorf("%s changes %s (%s):\n%.2000s", event, name, r.last[name], diff)
		}
	}
}

func encode(value any) []byte {
	text, _ := json.Marshal(value) // the tests have no other values than those of JSON
	return text
}

func brief(value any) string {
	text := encode(value)
	if len(text) > 100 {
		return fmt.Sprintf("%.100s… (%d bytes)", text, len(text))
	}
	return string(text)
}

// ownName stands for the name of the thing, in values that must differ between things.
const ownName = "NAME"

func named(text, name string) string { return strings.ReplaceAll(text, ownName, name) }

// meaning returns the JSON of a value or of a list with its times in nanoseconds, and its sizes in bytes.
func meaning(text string) string {
	items := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(`[],"`, r) })
	for i, item := range items {
		if d, err := address.ParseDuration(item); err == nil {
			items[i] = fmt.Sprint(int64(d))
		} else if n, err := address.ParseBytes(item); err == nil {
			items[i] = fmt.Sprint(n)
		}
	}
	return strings.Join(items, ",")
}

// at returns the value at a path in JSON, or nil.
func at(value any, path ...string) any {
	for _, name := range path {
		fields, _ := value.(object)
		value = fields[name]
	}
	return value
}

// numbered returns n texts, for a format with one number.
func numbered(format string, n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf(format, i)
	}
	return all
}

func joined(format string, n int) string { return strings.Join(numbered(format, n), ",") }
