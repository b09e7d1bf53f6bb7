package coordinator

import (
	"cmp"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/share"
)

const mirroredConsumer = `{"mirrored":true}`

func makeMirror(f *fixture) { f.topic.Set.Mirror = "m" }

func copiedGroup(next record.Offset) backup.Group {
	g := backup.Group{Name: groupName, Settings: group.DefaultSettings().Text()}
	g.State.Positions = []backup.Position{{Place: backup.Place{Topic: "t", TopicID: "1"}, Next: next}}
	return g
}

func (f *fixture) follow(g backup.Group) ([]string, *errcode.Error) {
	return f.c.Follow(f.Context(), &mirroring.Groups{Groups: []backup.Group{g}})
}

func TestFollowSetsOffsetsUntilTheGroupReadsTheCopy(t *testing.T) {
	type row struct {
		before func(*fixture) // after the mirror has set offset 2
		next   record.Offset
		want   string
		isKept bool
		code   errcode.Code
	}
	runRows(t, map[string]row{
		"forwards":           {next: 4, want: "4"},
		"backwards":          {next: 0, want: "0"},
		"next term":          {before: (*fixture).restart, next: 4, want: "4"},
		"local commit":       {before: commitAt(3), next: 4, want: "3", isKept: true},
		"equal local commit": {before: commitAt(3), next: 3, want: "3"},
		"local member":       {before: addMember, next: 4, want: "2", isKept: true},
		"negative offset":    {next: -1, want: "2", code: errcode.UnknownPartition},
		"promoted":           {before: func(f *fixture) { f.topic.Set.Mirror = "" }, next: 4, want: "2", code: errRefused.Code},
		"full disk":          {before: fillDisk, next: 4, want: "2", code: errcode.StorageFull},
	}, func(f *fixture, row row) {
		makeMirror(f)
		_, fault := f.follow(copiedGroup(2))
		f.must(fault)
		f.apply(row.before)
		for range 2 {
			kept, fault := f.follow(copiedGroup(row.next))
			f.expect("response", codeOf(fault), row.code)
			f.expect("keeps local offsets", len(kept) > 0, row.isKept)
		}
		f.expectStored(row.want)
	})
}

func TestFollowMovesShareGroupUntilItIsUsed(t *testing.T) {
	type row struct {
		before func(*fixture) // after the mirror has set offset 2 and max_deliver=5
		want   string
		limit  int
		isKept bool
	}
	accept := func(f *fixture) {
		s := f.shareSession("a")
		f.expect("acquired", s.call(1), "2#1")
		f.expect("accepted", s.call(0, s.ack(2, share.Accept)), "")
	}
	alter := func(f *fixture) { f.must(f.c.Alter(f.Context(), groupName, "", changeSettings("max_deliver=9"))) }
	readPromoted := func(f *fixture) {
		g := f.group()
		g.mu.Lock()
		defer g.mu.Unlock()
		g.state.Put(group.StoredPosition{Position: group.Position{Partition: group.Partition{Topic: "promoted"}, Next: 1}, TopicID: "p"})
	}
	runRows(t, map[string]row{
		"unused":          {want: "4", limit: 7},
		"next term":       {before: (*fixture).restart, want: "4", limit: 7},
		"altered here":    {before: alter, want: "4", limit: 9},
		"promoted topic":  {before: readPromoted, want: "4", limit: 5},
		"local member":    {before: func(f *fixture) { f.shareSession("a") }, want: "2", limit: 5, isKept: true},
		"accepted here":   {before: accept, want: "3", limit: 5, isKept: true},
		"in earlier term": {before: func(f *fixture) { f.apply(accept, (*fixture).restart) }, want: "3", limit: 5, isKept: true},
	}, func(f *fixture, row row) {
		makeMirror(f)
		follow := func(next record.Offset, limit int) (isKept bool) {
			set := group.ShareSettings()
			set.Records.DeliverMax = limit
			g := copiedGroup(next)
			g.Settings = set.Text()
			g.Transient = true
			kept, fault := f.follow(g)
			f.must(fault)
			f.settle()
			return len(kept) > 0
		}
		follow(2, 5)
		f.apply(row.before)
		follow(1, 6)
		f.expect("keeps local offsets", follow(4, 7), row.isKept)
		f.expectStored(row.want)
		f.expect("max_deliver", f.group().set.Records.DeliverMax, row.limit)
	})
}

func TestFollowPrecedesTheOwnStartOfAnUnusedQueue(t *testing.T) {
	withFixture(t, func(f *fixture) {
		makeMirror(f)
		from := copiedGroup(2)
		from.Settings = group.ShareSettings().Text()
		from.Transient = true
		g, _, fault := f.c.groups.ensure(f.Context(), catalog.Group{Name: from.Name, Settings: from.Settings, Transient: true})
		f.must(fault)
		g.mu.Lock()
		g.topics.noteTopicLocked("t", 0)
		g.mu.Unlock()
		g.tick()
		f.settle()
		_, fault = f.follow(from)
		f.must(fault)
		f.expect("is the same group", f.group() == g, true)
		f.expectStored("2")
	})
}

func TestFollowMovesConsumerUntilItHasDelivered(t *testing.T) {
	withFixture(t, func(f *fixture) {
		makeMirror(f)
		f.create(sharing, mirroredConsumer)
		follow := func(next record.Offset) {
			g := copiedGroup(next)
			g.Settings, g.Consumer = f.group().meta.Settings, []byte(mirroredConsumer)
			_, fault := f.follow(g)
			f.must(fault)
		}
		f.apply(seekTo(1))
		follow(3)
		f.expect("delivered", f.subscribe().got, offsets{3, 4})
		follow(5)
		f.expectStored("3")
	})
}

func TestDeleteFormerConsumersDeletesOnlyUnusedCopies(t *testing.T) {
	type row struct {
		consumer string
		from     mirroring.Groups
		before   func(*fixture)
		exists   bool
	}
	listed := func(config string) []backup.Group { return []backup.Group{{Name: groupName, Consumer: []byte(config)}} }
	runRows(t, map[string]row{
		"deleted at the source": {},
		"changed at the source": {from: mirroring.Groups{Groups: listed("{}"), IsPartial: true}},
		"unchanged":             {from: mirroring.Groups{Groups: listed(mirroredConsumer)}, exists: true},
		"perhaps hidden":        {from: mirroring.Groups{IsPartial: true}, exists: true},
		"refused":               {from: mirroring.Groups{Refused: []string{"g"}}, exists: true},
		"local consumer":        {consumer: "{}", exists: true},
		"used here":             {before: func(f *fixture) { f.subscribe() }, exists: true},
		"promoted":              {before: func(f *fixture) { f.topic.Set.Mirror = "" }, exists: true},
	}, func(f *fixture, row row) {
		f.create(sharing, cmp.Or(row.consumer, mirroredConsumer))
		f.apply(makeMirror, row.before)
		row.from.Stream = "t"
		f.must(f.c.deleteFormerConsumers(f.Context(), &row.from))
		f.expect("exists", f.group() != nil, row.exists)
	})
}
