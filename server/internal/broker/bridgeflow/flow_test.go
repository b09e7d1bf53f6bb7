package bridgeflow

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestUsersCannotTakeTheRoomOfOtherFlows(t *testing.T) {
	large := bridging.Flow{Owner: "u", Export: &bridging.Export{Ends: make([]record.Offset, 1000)}}
	for _, c := range []struct {
		flows int
		owner string
		want  bool
	}{{10, "u", false}, {40, "u", true}, {40, "v", false}, {200, "v", true}, {200, "", false}} {
		if got := exceedsRoom(slices.Repeat([]bridging.Flow{large}, c.flows), c.owner); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func importing(i bridging.Import) bridging.Topic {
	return bridging.Topic{Flows: []bridging.Flow{{Name: "in", Import: &i}}}
}

func TestChangedFencesEarlierImports(t *testing.T) {
	for name, row := range map[string]struct {
		topicID, owner     string
		replaces, producer int64
		want               string
	}{
		"same session":           {"id", "", 7, 7, "1 flows, same producer true, floor 5, letter 3"},
		"new session":            {"id", "", 7, 0, "1 flows, same producer false, floor 8, letter 2"},
		"import of another user": {"id", "u", 0, 7, "2 flows, same producer false, floor 8, letter 2"},
		"replaced import":        {"id", "", 6, 6, "fenced"},
		"replaced topic":         {"old", "", 7, 7, "fenced"},
	} {
		meta := &catalog.Topic{ID: "id", Bridging: importing(bridging.Import{Producer: 7, Floor: 5, LastLetter: 3})}
		next := bridging.Flow{Name: "in", Owner: row.owner, Import: &bridging.Import{Producer: row.producer, Floor: 8, LastLetter: 2}}
		flows, err := Changed(meta, &bridging.Change{Flow: next, TopicID: row.topicID, Replaces: row.replaces})
		got := "fenced"
		if !errors.Is(err, errcode.Of(errcode.ProducerFenced)) {
			last := flows[len(flows)-1].Import
			got = fmt.Sprintf("%d flows, same producer %t, floor %d, letter %d", len(flows), last.Producer == 7, last.Floor, last.LastLetter)
		}
		if got != row.want {
			t.Errorf("%s: got %q, want %q", name, got, row.want)
		}
	}
}

func TestChangedKeepsFirstEndsOfExport(t *testing.T) {
	for name, row := range map[string]struct {
		digests *bridging.Digests
	}{
		"repetition":    {nil},
		"first digests": {&bridging.Digests{}},
	} {
		meta := &catalog.Topic{}
		meta.Bridging.Flows = []bridging.Flow{{Export: &bridging.Export{Ends: []record.Offset{3}}}}
		next := bridging.Flow{Export: &bridging.Export{Ends: []record.Offset{9}, Digests: row.digests}}
		flows, err := Changed(meta, &bridging.Change{Flow: next})
		if err != nil {
			t.Fatal(err)
		}
		if got := flows[0].Export; got.Ends[0] != 3 || row.digests != nil && got.Digests.Ends[0] != 9 {
			t.Errorf("%s: got %+v, want the end 3, and any digests from 9 on", name, got)
		}
	}
}

func TestRestoredRestartsImportAtPositionsOfBackup(t *testing.T) {
	logs := []backup.Log{{}, {Imports: map[int64]sequence.Position{7: {Count: 4}}}}
	got := Restored(&backup.Topic{Logs: logs, Bridging: importing(bridging.Import{Producer: 7})}).Flows[0].Import
	if got.Producer == 7 || !got.Restored || !slices.Equal(got.Initial, []sequence.Position{{}, {Count: 4}}) {
		t.Errorf("got %+v, want a restored import with a new producer at the positions 0 and 4", got)
	}
}

func TestMergeRaisesPositionOnlyForLongerLogOfSameSource(t *testing.T) {
	for name, row := range map[string]struct {
		other         bridging.Import
		isLonger      bool
		count, unsure uint64
	}{
		"later position":   {bridging.Import{Floor: 14}, true, 6, 0},
		"earlier position": {bridging.Import{Floor: 12}, true, 5, 0},
		"shorter log":      {bridging.Import{Floor: 14}, false, 5, 0},
		"other stream":     {bridging.Import{Floor: 14, Stream: 1}, true, 5, 0},
		"other placement":  {bridging.Import{Floor: 14, Placement: bridging.Placement{Partitions: 2}}, true, 5, 16},
	} {
		row.other.Initial = []sequence.Position{{Count: 2}}
		own := importing(bridging.Import{Floor: 10, Initial: []sequence.Position{{Count: 5}}})
		got := Merge(own, importing(row.other), func(int) bool { return row.isLonger }).Flows[0].Import
		if got.Initial[0].Count != row.count || got.Unsure != row.unsure {
			t.Errorf("%s: got %+v, want the count %d, unsure up to %d", name, got, row.count, row.unsure)
		}
	}
}
