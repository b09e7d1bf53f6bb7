package broker

import (
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

func mirroredTopic() *mirroring.Topic {
	return &mirroring.Topic{Name: "t", Partitions: 1, State: mirroring.State{Mirror: "m", Source: "s"}}
}

// beginMirror creates a copy with three records.
func beginMirror(f *fixture) {
	_, err := f.Mirrors().Put(f.Context(), mirroredTopic(), setting.Defaults())
	f.must(err)
	f.wantCode(f.writeRestored(0, 3, 0), "")
}

func promoteMirror(f *fixture) {
	beginMirror(f)
	_, err := f.Mirrors().Promote(f.Context(), f.topic(), nil)
	f.must(err)
}

func TestPutTakesOverNoOtherTopic(t *testing.T) {
	for name, row := range map[string]struct {
		prepare            step
		mirror, source, id string
		want               errcode.Code
	}{
		"repetition":    {beginMirror, "m", "s", "", ""},
		"other mirror":  {beginMirror, "n", "s", "", errcode.TopicExists},
		"other source":  {beginMirror, "m", "x", "", errcode.TopicExists},
		"replaced copy": {beginMirror, "m", "s", "old", errcode.StorageUnavailable},
		"promoted":      {promoteMirror, "m", "s", "", errcode.TopicExists},
		"local topic":   {func(f *fixture) { f.create("") }, "m", "s", "", errcode.TopicExists},
		"no mirror":     {unchanged, "", "s", "", errcode.BadArgs},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			r := &mirroring.Topic{Name: "t", ID: row.id, Partitions: 1, State: mirroring.State{Mirror: row.mirror, Source: row.source}}
			_, err := f.Mirrors().Put(f.Context(), r, setting.Defaults())
			f.wantCode(err, row.want)
		})
	}
}

func TestPutFollowsSourceAndKeepsStoredWarnings(t *testing.T) {
	withFixture(t, func(f *fixture) {
		beginMirror(f)
		want := mirroring.State{Mirror: "m", Source: "s", Stopped: "why", Forced: true, Altered: true, Lost: 5}
		f.setState(func(m *catalog.Topic) { m.Mirror = want })
		r := mirroredTopic()
		r.ID = f.stored().ID
		r.Partitions = 2
		r.State.Config = "new"
		got, err := f.Mirrors().Put(f.Context(), r, settingsWith("retention.time=1h"))
		f.must(err)
		want.Config = "new"
		equal(f, "state", got.State, want)
		equal(f, "partitions", got.Partitions, 2)
		equal(f, "retention", f.topic().Set.RetentionTime, time.Hour)
		f.wantCode(f.writeRestored(3, 4, 0), errcode.TopicMirrored)
	})
}

func TestCheckMirrorLeavesCopyToItsMirror(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		change  Alteration
		want    errcode.Code
	}{
		"local setting":              {beginMirror, Alteration{Settings: changing("sync=never"), Partitions: 1}, ""},
		"mirrored setting":           {beginMirror, Alteration{Settings: changing("retention.time=1h")}, errcode.TopicMirrored},
		"partitions":                 {beginMirror, Alteration{Partitions: 2}, errcode.TopicMirrored},
		"stream":                     {beginMirror, Alteration{Stream: []byte("{}")}, errcode.TopicMirrored},
		"transactions":               {beginMirror, Alteration{transactions: true}, errcode.TopicMirrored},
		"user after the promotion":   {promoteMirror, Alteration{Settings: changing("retention.time=1h")}, ""},
		"mirror after the promotion": {promoteMirror, Alteration{needsMirror: true}, errcode.StorageUnavailable},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			f.wantCode(f.AlterTopic(f.Context(), "t", row.change), row.want)
		})
	}
}

func TestPromoteNeedsEndsOfSourceUnlessForced(t *testing.T) {
	for name, row := range map[string]struct {
		sourceEnds               []record.Offset
		stored                   string
		want, ofClient, ofMirror errcode.Code
	}{
		"complete": {[]record.Offset{3}, "[3] false", "", "", errcode.StorageUnavailable},
		"forced":   {nil, "[3] true", "", "", errcode.StorageUnavailable},
		"behind":   {[]record.Offset{4}, "[] false", noCode, errcode.TopicMirrored, ""},
		"ahead":    {[]record.Offset{2}, "[] false", noCode, errcode.TopicMirrored, ""},
	} {
		runRow(t, name, func(f *fixture) {
			beginMirror(f)
			_, err := f.Mirrors().Promote(f.Context(), f.topic(), row.sourceEnds)
			f.wantCode(err, row.want)
			equal(f, "stored ends and force", fmt.Sprint(f.stored().Mirror.Ends, f.stored().Mirror.Forced), row.stored)
			f.wantCode(f.produce(batchOf(0, 1)), row.ofClient)
			f.wantCode(f.Mirrors().Remove(f.Context(), &mirroring.Removal{Place: f.place(), Start: 1}), row.ofMirror)
		})
	}
}

func TestRemoveDeletesExactlyNamedRecords(t *testing.T) {
	for name, row := range map[string]struct {
		removal mirroring.Removal
		tail    string
	}{
		"nothing":        {mirroring.Removal{}, "4 3 4"},
		"start":          {mirroring.Removal{Start: 3}, "4 3 1"},
		"all":            {mirroring.Removal{Start: 4}, "4 -1 0"},
		"middle":         {mirroring.Removal{Removed: backup.Ranges{{From: 1, To: 3}}}, "4 3 2"},
		"beyond the end": {mirroring.Removal{Removed: backup.Ranges{{From: 3, To: 9}}}, "4 2 3"},
	} {
		runRow(t, name, func(f *fixture) {
			r := mirroredTopic()
			r.Stream = []byte(exactStream)
			_, err := f.Mirrors().Put(f.Context(), r, setting.Defaults())
			f.must(err)
			f.wantCode(f.writeRestored(0, 4, 0), "")
			row.removal.Place = f.place()
			f.must(f.Mirrors().Remove(f.Context(), &row.removal))
			got, fault := f.Mirrors().Tail(f.Context(), f.place())
			f.wantCode(fault, "")
			equal(f, "end, last offset and records", fmt.Sprint(got.End, got.Last, got.Live), row.tail)
			l, fault := f.Backups().Log(f.Context(), f.stored().ID, 0)
			f.wantCode(fault, "")
			equal(f, "removed ranges in a backup", len(l.Removed), len(row.removal.Removed))
		})
	}
}

func TestCopiesListsOnlyTopicsOfOneMirror(t *testing.T) {
	for name, row := range map[string]struct {
		mirror string
		copies int
	}{
		"its creator":    {"m", 1},
		"another mirror": {"n", 0},
	} {
		runRow(t, name, func(f *fixture) {
			promoteMirror(f)
			got, err := f.Mirrors().Copies(f.Context(), row.mirror)
			f.must(err)
			equal(f, "copies", len(got), row.copies)
		})
	}
}
