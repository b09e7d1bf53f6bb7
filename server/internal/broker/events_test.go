package broker

import "testing"

func TestAlterationEventIgnoresTheServersOwnState(t *testing.T) {
	for name, test := range map[string]struct {
		change func(before, after *Topic)
		want   EventKind
	}{
		"nothing":        {func(_, _ *Topic) {}, 0},
		"transactions":   {func(_, after *Topic) { after.Meta.Transactions = true }, 0},
		"setting":        {func(_, after *Topic) { after.Meta.Settings = map[string]string{"sync": "never"} }, TopicAltered},
		"partitions":     {func(_, after *Topic) { after.Meta.Plan.Partitions = 2 }, TopicAltered},
		"stream":         {func(_, after *Topic) { after.Meta.Stream = []byte(`{"config":{"description":"new"}}`) }, TopicAltered},
		"stream's state": {func(_, after *Topic) { after.Meta.Stream = []byte(`{"exact":"yes"}`) }, 0},
		"end of restore": {func(before, _ *Topic) { before.Set.Restoring = true }, TopicCreated},
	} {
		var before, after Topic
		test.change(&before, &after)
		if got := alterationEvent(&before, &after).Kind; got != test.want {
			t.Errorf("%s: got event %d, want %d", name, got, test.want)
		}
	}
}

func TestRecentNameFindsTheNewestTopicOfAStream(t *testing.T) {
	table := newTable(nil)
	ring := &table.changeLog.createdOrDeleted
	ring.add("old.name")
	for range namesKept {
		ring.add("other")
	}
	for _, name := range []string{"a_b", "a.b", "c.d", "c_d"} {
		ring.add(name)
	}
	for stream, want := range map[string]string{"a_b": "a.b", "c_d": "c_d", "old_name": "", "e_f": ""} {
		if got := table.RecentName(stream); got != want {
			t.Errorf("%s: got %q, want %q", stream, got, want)
		}
	}
}
