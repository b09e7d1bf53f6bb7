package coordinator

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
)

func TestRedriveReopensEachPermittedRecordOnce(t *testing.T) {
	type row struct {
		change func(*redrive, *deadletter.Letter) // of the letter of offset 1; the group is at offset 3
		want   []fate
		stored string
	}
	type letter = deadletter.Letter
	runRows(t, map[string]row{
		"finished record":         {func(*redrive, *letter) {}, []fate{ownOffset}, "1 2-3"},
		"dry run":                 {func(r *redrive, _ *letter) { r.result.DryRun = true }, []fate{ownOffset}, "3"},
		"unfinished record":       {func(_ *redrive, l *letter) { l.Offset = 3 }, []fate{pendingAnyway}, "3"},
		"deleted record":          {func(_ *redrive, l *letter) { l.Original = deadletter.Deleted }, []fate{ownOffset}, "3"},
		"record of another log":   {func(_ *redrive, l *letter) { l.Original = deadletter.Foreign }, []fate{spareOffset}, "3"},
		"missing partition":       {func(_ *redrive, l *letter) { l.Source.ID = 1 }, []fate{spareOffset}, "3"},
		"topic has changed":       {func(_ *redrive, l *letter) { l.ComparedWith = "0" }, []fate{leftWaiting}, "3"},
		"inherited":               {func(_ *redrive, l *letter) { l.IsInherited = true }, []fate{leftWaiting}, "3"},
		"inherited and permitted": {func(r *redrive, l *letter) { l.IsInherited, r.mayInherit = true, true }, []fate{ownOffset}, "1 2-3"},
		"two letters":             {func(r *redrive, l *letter) { r.scan.Letters = []letter{*l, *l} }, []fate{ownOffset, repeated}, "1 2-3"},
		"two records at one offset": {func(r *redrive, l *letter) {
			r.scan.Letters = []letter{*l, *l}
			r.scan.Letters[1].Record[0]++
		}, []fate{ownOffset, spareOffset}, "1 2-3"},
	}, func(f *fixture, row row) {
		f.apply(createSharing, seekTo(3))
		s := f.group().sender
		s.letters.redriven = deadletter.Ends{{TopicID: "letters", Next: 1}}
		scan := deadletter.Scan{Letters: []letter{{At: group.Copy{TopicID: "letters"}, Source: onlyPartition, Offset: 1, ComparedWith: "1"}}}
		r := redrive{sender: s, scan: &scan, result: new(answer.Redriven), taken: make(map[group.Position]bool)}
		row.change(&r, &scan.Letters[0])
		f.expect("fates", r.planLocked(), row.want)
		f.expect("response", f.await(r.apply), "")
		f.expectStored(row.stored)
		if stored := f.stored(); !r.result.DryRun {
			f.expect("letter waits", stored.Redriven[0].Waiting.Contains(0), row.want[0] == leftWaiting)
			f.expect("letter is in use", len(stored.Copies[onlyPartition]) > 0, row.want[0] != leftWaiting)
		}
	})
}

// storedLetter is an unsigned dead letter of the record at an even offset of t.
type storedLetter struct {
	offset record.Offset
	value  string // empty: the value of that record
	group  string // empty: groupName
}

// createWithLetters creates a group that has finished t, and the topic with its dead letters.
func (f *fixture) createWithLetters(letters ...storedLetter) {
	log := &memoryLog{end: record.Offset(len(letters))}
	for i, l := range letters {
		r := record.Record{Value: []byte(cmp.Or(l.value, "v"))}
		jetstream.SetLibrarySubject(&r, []byte("t.even"))
		var failure group.Failure
		r.Headers = append(r.Headers, failure.Headers(fmt.Sprintf("t/0@%d", l.offset), cmp.Or(l.group, groupName))...)
		var builder record.Builder
		builder.Reset(nil)
		builder.Append(&r)
		log.batches = append(log.batches, builder.Finish(record.Offset(i), 0))
	}
	failed := &broker.Topic{Meta: catalog.Topic{Name: "failed", ID: "letters", Partitions: 1}}
	addTopic(f.c.env.broker, failed, f.openLog("letters", log))
	addTopic(f.c.env.broker, &f.topic.Topic, f.topic.log)
	f.create(sharing+"max_deliver=1 dead_letter=failed", "")
	f.apply(seekTo(5))
}

// redrive returns the number of redriven records.
func (f *fixture) redrive(dryRun, mayRead bool) int64 {
	r := request.Redrive{Name: groupName, DryRun: dryRun}
	result, fault := f.c.Redrive(f.Context(), r, func(_, topic string) bool { return mayRead && topic == "failed" })
	f.must(fault)
	f.settle()
	return int64(result.Records)
}

func TestRedriveDeliversEachLetterOfTheGroupOnce(t *testing.T) {
	type row struct {
		letters []storedLetter
		before  func(*fixture)
		want    offsets
	}
	two := []storedLetter{{offset: 0}, {offset: 2}}
	runRows(t, map[string]row{
		"two records":         {two, nothing, offsets{0, 2}},
		"deleted original":    {two, trimTo(1), offsets{0, 2}},
		"letter stored twice": {[]storedLetter{{offset: 2}, {offset: 2}}, nothing, offsets{2}},
		"another group":       {[]storedLetter{{group: "t:h"}, {offset: 4}}, nothing, offsets{4}},
	}, func(f *fixture, row row) {
		f.createWithLetters(row.letters...)
		f.apply(row.before)
		f.expect("records of a dry run", f.redrive(true, false), len(row.want))
		f.expectStored("5")
		f.expect("records", f.redrive(false, false), len(row.want))
		f.expect("stored end of the letters", f.stored().Redriven.Next("letters", 0), 2)
		r := f.subscribe()
		f.expect("delivered", r.got, row.want)
		for i := range r.got {
			f.ack(r, i)
		}
		f.expect("records of the next redrive", f.redrive(false, false), 0)
		f.expectStored("5")
	})
}

func TestRedrivenRecordIgnoresReportsAboutItsEarlierDeliveries(t *testing.T) {
	type row struct {
		consumer string
		kind     jetstream.AckKind
	}
	runRows(t, map[string]row{
		"-NAK":               {"", jetstream.Refused},
		"+TERM":              {"", jetstream.Terminated},
		"-NAK in JetStream":  {"{}", jetstream.Refused},
		"+TERM in JetStream": {"{}", jetstream.Terminated},
	}, func(f *fixture, row row) {
		f.create(sharing+"max_deliver=1", row.consumer)
		r := f.subscribe()
		f.ack(r, 0, 1, 2, 3, 4)
		s := f.group().sender
		s.letters.redriven = deadletter.Ends{{TopicID: "letters", Next: 1}}
		scan := deadletter.Scan{Letters: []deadletter.Letter{{At: group.Copy{TopicID: "letters"}, Source: onlyPartition, Offset: 4, ComparedWith: "1"}}}
		run := redrive{sender: s, scan: &scan, result: new(answer.Redriven), taken: make(map[group.Position]bool)}
		f.expect("response", f.await(run.apply), "")
		f.expect("delivered", r.got, offsets{0, 1, 2, 3, 4, 4})
		f.report(Ack{Of: r.delivery(4), Kind: row.kind})
		f.expectStored("4")
		f.report(Ack{Of: r.delivery(5), Kind: row.kind})
		f.expectStored("5")
	})
}

func TestRedriveKeepsInheritedLetterUntilItIsPermitted(t *testing.T) {
	runRows(t, map[string]int{"refused once": 1, "refused twice": 2}, func(f *fixture, refusals int) {
		f.createWithLetters(storedLetter{offset: 2, value: "of an earlier topic"})
		for range refusals {
			f.expect("records without the permission", f.redrive(false, false), 0)
			f.expect("waiting letters", f.stored().Redriven[0].Waiting, group.Ranges{{To: 1}})
		}
		f.expect("records with the permission", f.redrive(false, true), 1)
		f.expect("records of the next redrive", f.redrive(false, true), 0)
		f.expect("deliveries", len(f.subscribe().got), 1)
	})
}

func TestRedriveReportsThatItWasNotStored(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.createWithLetters(storedLetter{})
		f.apply(fillDisk)
		_, fault := f.c.Redrive(f.Context(), request.Redrive{Name: groupName}, func(_, _ string) bool { return true })
		f.expect("response", codeOf(fault), errcode.StorageUnknown)
	})
}

func TestRedrivenLetterWaitsAgainWhenItsSourceIsRecreated(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.createWithLetters(storedLetter{offset: 2})
		f.redrive(false, false)
		f.apply(recreateTopic)
		f.subscribe()
		f.expect("waiting letters", f.stored().Redriven[0].Waiting, group.Ranges{{To: 1}})
	})
}

func TestRedriveAppliesOnlyToThePreviewedLetters(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.createWithLetters(storedLetter{offset: 0}, storedLetter{offset: 2}, storedLetter{offset: 4})
		first := deadletter.Letter{At: group.Copy{Partition: group.Partition{Topic: "failed"}, TopicID: "letters"}}
		earlier := redrive{sender: f.group().sender, scan: &deadletter.Scan{Letters: []deadletter.Letter{first}}}
		r := request.Redrive{Name: groupName, Expect: earlier.preview(1)}
		mayRead := func(_, _ string) bool { return true }
		result, fault := f.c.Redrive(f.Context(), r, mayRead)
		f.must(fault)
		f.expect("records", result.Records, 1)
		_, fault = f.c.Redrive(f.Context(), r, mayRead)
		f.expect("response to the same preview", codeOf(fault), errcode.ExpectationFailed)
		f.expect("records of the next redrive", f.redrive(false, true), 2)
	})
}

func TestGivenUpLeavesOutAGroupAfterItsRedrive(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.createWithLetters(storedLetter{})
		f.group().sender.counts.givenUp = 1
		f.expect("before", f.c.GivenUp(), map[string]int64{groupName: 1})
		f.redrive(false, true)
		f.expect("after", len(f.c.GivenUp()), 0)
	})
}
