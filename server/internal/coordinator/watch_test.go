package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func hideTopic(f *fixture) { f.topic.Meta.Name = "other" }

// topicFate is an event, and whether the topic is certainly deleted afterwards.
type topicFate struct {
	event     func(*fixture)
	isDeleted bool
}

var topicFates = map[string]topicFate{
	"served":               {nothing, false},
	"deleted":              {hideTopic, true},
	"recreated":            {recreateTopic, true},
	"metadata store fails": {func(f *fixture) { f.apply(hideTopic, failMetadata) }, false},
}

func TestWatcherForgetsOffsetsOnlyOfDeletedTopics(t *testing.T) {
	runRows(t, topicFates, func(f *fixture, row topicFate) {
		f.apply(commitAt(3), row.event)
		w := topicWatcher{env: f.c.env, groups: f.c.groups, missing: make(map[topicRef]bool)}
		w.findMissing([]string{"t"})
		w.forgetDeleted()
		f.expect("has offsets", f.group().state.HasPositions(), !row.isDeleted)
		f.expect("will retry", len(w.missing) > 0, f.store.failure != nil)
	})
}

func TestConsumerEndsOnlyWithItsDeletedTopic(t *testing.T) {
	runRows(t, topicFates, func(f *fixture, row topicFate) {
		f.create(sharing, "{}")
		f.apply(row.event)
		_, fault := f.c.Consumer(f.Context(), "t", "g")
		f.expect("unknown", codeOf(fault) == errcode.UnknownGroup, row.isDeleted)
		f.expect("deleted", f.group() == nil, row.isDeleted)
	})
}

func TestTopicThatIsCreatedAfterTheJoinIsReadFromItsStart(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create("start=latest", "")
		hideTopic(f)
		m := f.join()
		recreateTopic(f)
		f.group().topicsChanged([]string{"t"}, false)
		f.settle()
		f.expect("assigned", m.starts, offsets{0})
	})
}

func TestOffsetOfEarlierTopicIsNotReported(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.apply(commitAt(3), recreateTopic)
		f.expect("committed", f.committed(), offsets{})
	})
}
