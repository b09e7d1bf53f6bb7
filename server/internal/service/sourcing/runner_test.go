package sourcing

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/test/harness/membroker"
)

func TestScanReplacesOnlyTheTasksOfChangedStreams(t *testing.T) {
	parts := membroker.Start(t)
	b := parts.Broker
	r := NewRunner(b, parts.Logger)
	var tasks sync.WaitGroup
	ended, cancel := context.WithCancel(t.Context())
	cancel() // so that the tasks copy nothing
	scan := func() {
		r.scan(ended, &tasks)
		tasks.Wait()
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	from := func(origin string) json.RawMessage {
		return fmt.Appendf(nil, `{"config":{"sources":[{"name":%q}]}}`, origin)
	}
	create := func(name string, config json.RawMessage) {
		_, err := b.CreateTopic(t.Context(), name, broker.NewTopic{Partitions: 1, Set: setting.Defaults(), Stream: config})
		must(err)
	}
	alter := func(config json.RawMessage) { must(b.AlterTopic(t.Context(), "s", broker.Alteration{Stream: config})) }
	remove := func() { must(b.DeleteTopic(t.Context(), "s", "")) }
	for _, step := range []struct {
		name         string
		change       func()
		ends, starts bool
	}{
		{"creation", func() { create("s", from("a")) }, false, true},
		{"another topic", func() { create("other", nil) }, false, false},
		{"same sources", func() { alter(from("a")) }, false, false},
		{"other sources", func() { alter(from("b")) }, true, true},
		{"another stream with the name", func() { remove(); create("s", from("b")) }, true, true},
		{"pause", func() { r.Pause(t.Context()); scan(); r.Resume() }, true, true},
		{"deletion in a pause", func() { r.Pause(t.Context()); remove(); scan(); r.Resume() }, true, false},
		{"creation in a pause", func() { r.Pause(t.Context()); create("s", from("a")); scan(); r.Resume() }, false, true},
		{"deletion", remove, true, false},
	} {
		before := r.streams["s"]
		hasEnded := false
		if before != nil {
			before.cancel = func() { hasEnded = true }
		}
		step.change()
		scan()
		after := r.streams["s"]
		hasStarted := after != nil && after != before
		if hasEnded != step.ends || hasStarted != step.starts || hasEnded && after == before {
			t.Errorf("%s: the old task has ended: %t; a new task has started: %t", step.name, hasEnded, hasStarted)
		}
	}
}

func TestScanDoesNotVisitUnchangedTopics(t *testing.T) {
	parts := membroker.Start(t)
	r := NewRunner(parts.Broker, parts.Logger)
	r.scan(t.Context(), nil)
	r.streams["unchanged"] = &stream{cancel: func() { t.Error("the scan has looked for the topic of an unchanged stream") }}
	if _, err := parts.Broker.CreateTopic(t.Context(), "other", broker.NewTopic{Set: setting.Defaults()}); err != nil {
		t.Fatal(err)
	}
	r.scan(t.Context(), nil)
}
