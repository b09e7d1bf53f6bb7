package coordinator

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestDeleteKeepsGroupThatIsInUse(t *testing.T) {
	type row struct {
		before func(*fixture)
		force  bool
		want   errcode.Code
	}
	runRows(t, map[string]row{
		"idle":                      {nothing, false, ""},
		"member":                    {addMember, false, errcode.GroupActive},
		"forced":                    {addMember, true, ""},
		"classic member":            {addClassicMember, false, errcode.GroupActive},
		"Kafka member that is away": {func(f *fixture) { f.apply(addConsumerMember, stopConsumerMember) }, false, errcode.GroupActive},
		"open transaction":          {stageAt(4), false, errcode.GroupActive},
		"metadata store fails":      {failMetadata, true, errcode.MetadataUnavailable},
		"stream refuses":            {refuseReadersChange, true, errRefused.Code},
	}, func(f *fixture, row row) {
		f.apply(commitAt(1), row.before)
		g := f.group()
		f.expect("response", codeOf(f.c.Delete(f.Context(), groupName, row.force)), row.want)
		f.expect("exists", f.group() != nil, row.want != "")
		f.expect("usable", g.checkUsableLocked() == nil, row.want != "")
	})
}

func TestDeletionNeedsForceWhileAnInterestStreamKeepsRecordsForTheGroup(t *testing.T) {
	type row struct {
		before func(*fixture)
		delete func(*fixture) *errcode.Error
		held   any
		want   errcode.Code
	}
	plain := func(f *fixture) *errcode.Error { return f.c.Delete(f.Context(), groupName, false) }
	forced := func(f *fixture) *errcode.Error { return f.c.Delete(f.Context(), groupName, true) }
	offsets := func(f *fixture) *errcode.Error { return f.c.DeletePositions(f.Context(), groupName, "t") }
	kafkaOffsets := func(f *fixture) *errcode.Error {
		_, _, fault := f.c.DeleteKafkaPositions(f.Context(), groupName, []group.Partition{onlyPartition})
		return fault
	}
	runRows(t, map[string]row{
		"unfinished records":  {nothing, plain, 4, errcode.BadArgs},
		"forced":              {nothing, forced, 4, ""},
		"finished records":    {seekTo(5), plain, 0, ""},
		"member":              {addMember, plain, 4, errcode.GroupActive},
		"offsets of a member": {addMember, offsets, 4, errcode.GroupActive},
		"work queue":          {makeWorkQueue, plain, nil, ""},
		"offline partition":   {takeOffline, plain, answer.Unknown, errcode.BadArgs},
		"offsets":             {nothing, offsets, 4, errcode.BadArgs},
		"offsets from Kafka":  {nothing, kafkaOffsets, 4, errcode.BadArgs},
	}, func(f *fixture, row row) {
		f.apply(commitAt(1), row.before)
		if f.topic.Meta.Stream == nil {
			f.topic.Meta.Stream = []byte(`{"config":{"retention":"interest"}}`)
		}
		info, fault := f.c.Info(f.Context(), groupName)
		f.must(fault)
		var held any
		if info.Held != nil {
			held = *info.Held
		}
		f.expect("held records", held, row.held)
		f.expect("response", codeOf(row.delete(f)), row.want)
		f.expect("exists", f.group() != nil, row.want != "")
	})
}

func TestGroupExpiresOnlyAfterItWasUnusedForItsThreshold(t *testing.T) {
	type row struct {
		settings, consumer string
		use                func(*fixture)
		exists             bool
	}
	const minute = "inactive_threshold=1m "
	runRows(t, map[string]row{
		"unused":           {minute, "", nothing, false},
		"longer threshold": {"inactive_threshold=62s", "", nothing, true},
		"no threshold":     {"inactive_threshold=-1", "", func(f *fixture) { f.must(f.join().Leave()) }, true},
		"member":           {minute, "", addMember, true},
		"member has left recently": {"inactive_threshold=62s", "", func(f *fixture) {
			m := f.join()
			f.pass(time.Minute)
			f.must(m.Leave())
		}, true},
		"records in progress":       {minute + sharing + "ack_wait=1h", "{}", func(f *fixture) { f.subscribe().consumer.Leave() }, true},
		"mirrored consumer":         {minute + sharing, mirroredConsumer, makeMirror, true},
		"transient with an offset":  {"", "", commitAt(1), true},
		"transient without offsets": {"", "", commitAt(-1), false},
	}, func(f *fixture, row row) {
		if row.settings != "" {
			f.create(row.settings, row.consumer)
		}
		f.apply(row.use)
		f.pass(61 * time.Second)
		f.expect("exists", f.group() != nil, row.exists)
	})
}
