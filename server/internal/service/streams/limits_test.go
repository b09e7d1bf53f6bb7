package streams

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// makeInexact turns S into a stream of an earlier version, whose limits only this package applies.
func (f fixture) makeInexact(fields string) {
	c := streamOf(f.T, fields)
	c.setDefaults()
	f.must(removalFault(f.s.broker.AlterTopic(f.Context(), "S", broker.Alteration{Stream: storedStream{Config: c}.encode()})))
}

func TestApplyLimitsDeletesOnlyFinishedAndSurplusMessages(t *testing.T) {
	type reading struct{ filter, acked string }
	for name, row := range map[string]struct {
		stream         string
		readers        []reading
		exact, inexact string
	}{
		"log":                   {"", []reading{{">", "12345"}}, "12345", "12345"},
		"log at its limit":      {`"max_msgs":5`, nil, "12345", "12345"},
		"log above its limit":   {`"max_msgs":4`, nil, "2345", "2345"},
		"queue without readers": {workQueue, nil, "12345", "12345"},
		"queue with gaps":       {workQueue, []reading{{">", "135"}}, "24", "2345"},
		"finished queue":        {workQueue, []reading{{">", "12345"}}, "", ""},
		"unselected jobs":       {workQueue, []reading{{"s.a", "135"}}, "24", "2345"},
		"two workers":           {workQueue, []reading{{"s.a", "15"}, {"s.b", "2"}}, "34", "345"},
		"only open jobs count":  {workQueue + `,"max_msgs":3`, []reading{{">", "23"}}, "145", "12345"},
		"too many open jobs":    {workQueue + `,"max_msgs":2`, []reading{{">", "3"}}, "45", "345"},
		"no interest":           {interest, nil, "", ""},
		"interest in a subject": {interest, []reading{{"s.b", ""}}, "24", "2345"},
		"slowest reader":        {interest, []reading{{">", "124"}, {">", "134"}}, "235", "2345"},
	} {
		for isExact, want := range map[bool]string{true: row.exact, false: row.inexact} {
			retention, _, _ := strings.Cut(row.stream, ",")
			if !isExact {
				retention = ""
			}
			f := withStream(t, retention, "")
			for i, r := range row.readers {
				f.must(f.putConsumer(f.local, fmt.Sprint("c", i), `"filter_subject":"`+r.filter+`"`))
			}
			f.publish("ababa")
			for i, r := range row.readers {
				f.consume(fmt.Sprint("c", i), r.acked)
				f.s.applyLimits(t.Context(), f.topic())
			}
			if isExact {
				f.must(faultIn(f.s.UpdateStream(t.Context(), f.local, streamOf(t, row.stream))))
			} else {
				f.makeInexact(row.stream)
			}
			expect(t, name+": done", f.s.applyLimits(t.Context(), f.topic()), true)
			expect(t, fmt.Sprint(name, ", exact ", isExact), f.left(), want)
		}
	}
}

func TestFullQueueDiscardsOldJobsOnlyByItsPolicy(t *testing.T) {
	const jobBytes = 34 // 30 for a message in a file, its subject and its value
	for fields, want := range map[string]string{
		fmt.Sprint(`"max_bytes":`, 2*jobBytes): "23", fmt.Sprint(`"max_bytes":`, 2*jobBytes-1): "3", `"max_msgs":3,"discard":"new"`: "123",
	} {
		f := withStream(t, workQueue+","+fields, "aaa")
		f.s.applyLimits(t.Context(), f.topic())
		expect(t, fields, f.left(), want)
	}
}

func TestNewConsumerGetsNoJobThatItsPredecessorHasFinished(t *testing.T) {
	for _, fields := range []string{"", `"filter_subject":"s.a"`} {
		f := withStream(t, workQueue, "aaa")
		f.must(f.putConsumer(f.local, "old", fields))
		f.consume("old", "2")
		f.must(f.s.DeleteConsumer(t.Context(), f.local, "S", "old"))
		f.must(f.putConsumer(f.local, "new", fields))
		expect(t, fields, f.consume("new", ""), "13")
	}
}

func TestAcknowledgementMakesRoomBeforeItIsConfirmed(t *testing.T) {
	for _, limit := range []string{`"max_msgs_per_subject":2`, `"discard":"new","max_msgs":2`, `"discard":"new","max_bytes":100`} {
		f := withStream(t, workQueue+","+limit, "aa")
		f.must(f.putConsumer(f.local, "c", ""))
		f.consume("c", "2")
		expect(t, limit, f.left(), "1")
	}
}

func TestCopyOfAMirrorHasNoLimitsOfItsOwn(t *testing.T) {
	for _, fields := range []string{workQueue, `"max_msgs":1`} {
		for mirror, want := range map[string]bool{"": true, "m": false} {
			set := setting.Topic{ReadOnly: setting.ReadOnly{Mirror: mirror}, Stream: setting.ParseStream([]byte(`{"config":{` + fields + `}}`))}
			expect(t, fields+" "+mirror, hasLimits(&broker.Topic{Set: set}), want)
		}
	}
}

func TestFinishedJobsOfAnInexactQueueEvictNothingAfterTheirConsumerIsDeleted(t *testing.T) {
	f := withStream(t, "", "ab")
	f.must(f.putConsumer(f.local, "a", `"filter_subject":"s.a"`))
	f.must(f.putConsumer(f.local, "b", `"filter_subject":"s.b"`))
	f.consume("b", "2")
	f.makeInexact(interest + `,"max_msgs":1`)
	f.must(f.s.DeleteConsumer(t.Context(), f.local, "S", "b"))
	f.must(f.putConsumer(f.local, "all", ""))
	f.s.applyLimits(t.Context(), f.topic())
	expect(t, "messages", f.left(), "12")
}

func TestConcurrentChecksOfAFullQueueEvictNoFurtherJob(t *testing.T) {
	const kept, jobBytes = 50, 36 // the values of the kept jobs have three digits
	f := withStream(t, fmt.Sprint(workQueue, `,"max_bytes":`, kept*jobBytes), strings.Repeat("a", 150))
	for round := range 800 {
		f.publish("a")
		var checks sync.WaitGroup
		for range 4 {
			checks.Go(func() { f.s.applyLimits(t.Context(), f.topic()) })
		}
		checks.Wait()
		all, fault := present(t.Context(), f.topic())
		f.must(fault)
		if left := all[0].end - all[0].start; left != kept {
			t.Fatalf("round %d has left %d jobs, want %d", round, left, kept)
		}
	}
}

func TestLoweredLimitEvictsMoreJobsThanOnePassRemembers(t *testing.T) {
	const kept, all = 3, evictionsMax + 10
	f := withStream(t, workQueue, "")
	partitions, fault := present(t.Context(), f.topic())
	f.must(fault)
	done := make(commitlog.Outcomes, all)
	for range all {
		f.must(faultOf(partitions[0].log.Publish(nil, &record.Record{Value: []byte("job")}, done)))
	}
	for range all {
		f.must(faultOf((<-done).Err))
	}
	partitions, fault = present(t.Context(), f.topic())
	f.must(fault)
	open, err := f.s.openJobs(t.Context(), f.topic(), partitions[0])
	if err != nil {
		t.Fatal(err)
	}
	to, err := open.evict(t.Context(), 0, size{messages: kept, bytes: -1})
	expect(t, "error", err, nil)
	expect(t, "first kept job", to, all-kept)
}

func TestHasGapsOnlyIfAFinishedJobFollowsAnOpenOne(t *testing.T) {
	for acked, want := range map[string]bool{"": false, "1": false, "123": false, "2": true, "3": true} {
		f := withStream(t, "", "aaa")
		f.must(f.putConsumer(f.local, "c", ""))
		f.consume("c", acked)
		f.makeInexact(interest)
		all, fault := present(t.Context(), f.topic())
		f.must(fault)
		expect(t, "acknowledged "+acked, f.s.hasGaps(t.Context(), f.topic(), all[0]), want)
	}
}

func TestLimitedStreamsAreReplacedOnlyAfterTheirOwnChanges(t *testing.T) {
	f := withStream(t, workQueue, "")
	topics := f.s.broker.Topics()
	limited := limitedStreams{byName: make(map[string]*limitedStream)}
	expect(t, "first update", limited.update(topics), true)
	first := limited.byName["S"]
	expect(t, "no change", limited.update(topics), false)

	for name, retention := range map[string]string{"log": retentionLimits, "queue": retentionWork} {
		_, _, fault := f.s.CreateStream(t.Context(), f.local, StreamConfig{Name: name, Retention: retention})
		f.must(fault)
	}
	expect(t, "creations", []any{limited.update(topics), len(limited.byName), limited.byName["S"] == first}, "[true 2 true]")

	f.must(faultIn(f.s.UpdateStream(t.Context(), f.local, streamOf(t, workQueue+`,"max_msgs":1`))))
	f.must(f.s.DeleteStream(t.Context(), f.local, "queue"))
	expect(t, "update and deletion", []any{limited.update(topics), len(limited.byName), limited.byName["S"].topic == f.topic()}, "[true 1 true]")
}

func TestLimitStateOfAQueueChangesOnlyWithGroupsThatMayReadIt(t *testing.T) {
	const volatile = `"name":"v","mem_storage":true,"ack_policy":"explicit"`
	createGroup := func(name string, set group.Settings) func(fixture) {
		return func(f fixture) { f.must(faultOf(f.s.groups.Create(f.Context(), name, "", set))) }
	}
	for name, row := range map[string]struct {
		event      func(fixture)
		own, other bool // the states of S and of the queue "other" change
	}{
		"nothing":                  {event: func(fixture) {}},
		"acknowledgement":          {event: func(f fixture) { f.consume("c", "1") }, own: true},
		"volatile acknowledgement": {event: func(f fixture) { f.consume("v", "1") }, own: true},
		"new filter":               {event: func(f fixture) { f.must(f.putConsumer(f.local, "c", `"filter_subject":"s.b"`)) }, own: true},
		"deletion":                 {event: func(f fixture) { f.must(f.s.DeleteConsumer(f.Context(), f.local, "S", "c")) }, own: true},
		"other queue's group":      {event: createGroup("other:g", group.QueueSettings()), other: true},
		"group with a wildcard":    {event: createGroup("*:g", group.QueueSettings()), own: true, other: true},
		"group of any topic":       {event: createGroup("g", group.DefaultSettings()), own: true, other: true},
	} {
		f := withStream(t, interest, "")
		f.must(f.putConsumer(f.local, "c", ""))
		f.must(faultIn(f.s.CreateConsumer(t.Context(), f.local, "S", "", decode[ConsumerConfig](t, "{"+volatile+"}"))))
		f.publish("aa")
		_, _, fault := f.s.CreateStream(t.Context(), f.local, StreamConfig{Name: "other", Retention: retentionWork})
		f.must(fault)
		partitions, fault := present(t.Context(), f.s.broker.Topics().Lookup([]byte("other")))
		f.must(fault)
		done := make(commitlog.Outcomes, 1)
		f.must(faultOf(partitions[0].log.Publish(nil, &record.Record{Value: []byte("job")}, done)))
		f.must(faultOf((<-done).Err))

		limited := limitedStreams{byName: make(map[string]*limitedStream)}
		limited.update(f.s.broker.Topics())
		states := func() (own, other string) {
			limited.countReadings(f.s.readings.take())
			return f.s.limitState(limited.byName["S"]), f.s.limitState(limited.byName["other"])
		}
		ownBefore, otherBefore := states()
		row.event(f)
		own, other := states()
		expect(t, name, []bool{own != ownBefore, other != otherBefore}, []bool{row.own, row.other})
	}
}
