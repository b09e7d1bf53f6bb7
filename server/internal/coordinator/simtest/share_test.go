package simtest

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestQueueGroupContinuesAfterRestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "TOPIC CREATE jobs", "+OK jobs")
		scenario.Request(t, l, "SUB jobs workers 1", "+OK")
		for i := range 3 {
			l.Send(fmt.Sprintf("SEND jobs %d\n", i))
			for range 3 { // the answer and the record come in any order
				l.Read()
			}
		}
		scenario.Request(t, l, "UNSUB 1", "+OK")
		scenario.Request(t, l, "SEND jobs 3", "+OK jobs/0@3 disk")
		harness.Eventually(t, "the progress is stored", func() bool {
			l.Send("COMMITTED jobs:workers\n")
			l.Read()
			return strings.Contains(l.Read(), `"offset":3`)
		})
		s.Kill()
		s.Start()
		l = s.Line()
		scenario.Request(t, l, "SEND jobs 4", "+OK jobs/0@4 disk")
		scenario.Request(t, l, "SUB jobs workers 1", "+OK")
		scenario.Expect(t, l, "MSG jobs/0@3 1 1")
		scenario.Expect(t, l, "3")
		scenario.Expect(t, l, "MSG jobs/0@4 1 1")
		scenario.Expect(t, l, "4")
	})
}

func TestRecordsOfAKilledMemberAreCounted(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "TOPIC CREATE jobs", "+OK jobs")
		victim := s.Line()
		scenario.Request(t, victim, `CONNECT {"verbose":true}`, "+OK")
		scenario.Request(t, victim, "SUB jobs workers 1", "+OK")
		for i := range 5 {
			scenario.Request(t, l, "SEND jobs x", fmt.Sprintf("+OK jobs/0@%d disk", i))
		}
		for range 5 {
			for !strings.HasPrefix(victim.Read(), "MSG ") {
			}
		}
		_ = victim.Conn().Close()
		harness.Eventually(t, "the lost records are counted", func() bool {
			l.Send("GROUP INFO jobs:workers\n")
			l.Read()
			info := l.Read()
			return strings.Contains(info, `"members":0`) && strings.Contains(info, `"lost":5,`)
		})
	})
}

func TestAcknowledgedRecordsAreNotDeliveredAgain(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		scenario.CreateJobs(t, s, "")
		nc := scenario.DialNATS(t, s)
		scenario.PublishNumbers(t, nc, "jobs", 0, 10)
		sub, err := nc.QueueSubscribeSync("jobs", "workers")
		if err != nil {
			t.Fatal(err)
		}
		for i := range 10 {
			m, err := sub.NextMsg(harness.Patience)
			if err != nil {
				t.Fatal(err)
			}
			meta, err := m.Metadata()
			if err != nil || meta.Stream != "jobs" || meta.Consumer != "jobs:workers" || meta.NumDelivered != 1 || meta.Sequence.Stream != uint64(i+1) {
				t.Errorf("record %d: %+v, %v", i, meta, err)
			}
			if i%3 != 0 {
				if err := m.AckSync(nats.AckWait(harness.Patience)); err != nil {
					t.Fatal(err)
				}
			}
		}
		s.Kill() // what was answered is on disk
		s.Start()
		l := s.Line()
		scenario.Request(t, l, "SUB jobs workers 1", "+OK")
		for _, i := range []int{0, 3, 6, 9} {
			scenario.Expect(t, l, fmt.Sprintf("MSG jobs/0@%d 1 $JS.ACK.jobs.jobs:workers.1.%d.….%d 1", i, i+1, min(9-i, 1))) // only record 9 is pending
			scenario.Expect(t, l, strconv.Itoa(i))
		}
		scenario.Request(t, s.Line(), "SEND jobs last", "+OK jobs/0@10 disk")
		scenario.Expect(t, l, "MSG jobs/0@10 …")
	})
}

func TestAcknowledgementsThatArriveTogetherCountInOrder(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "")
		scenario.Request(t, l, "SUB jobs workers 1", "+OK")
		var acks strings.Builder
		for i := range 5 {
			scenario.Request(t, s.Line(), fmt.Sprintf("SEND jobs/0 %d", i), fmt.Sprintf("+OK jobs/0@%d disk", i))
			subject := strings.Fields(scenario.Expect(t, l, fmt.Sprintf("MSG jobs/0@%d 1 $JS.ACK.jobs.jobs:workers.1.… 1", i)))[3]
			scenario.Expect(t, l, strconv.Itoa(i))
			if i != 1 {
				fmt.Fprintf(&acks, "PUB %s 4\n+ACK\n", subject)
			}
		}
		watch := s.Line()
		for round := range 2 { // the second time they have no effect
			l.Send(acks.String() + "GROUP INFO jobs:workers\n")
			for range 4 {
				scenario.Expect(t, l, "+OK")
			}
			l.Read()
			info := l.Read()
			if !strings.Contains(info, `"in_flight":1,`) {
				t.Errorf("got %s", info)
			}
			if round == 0 {
				scenario.Request(t, watch, "SUB $JS.ACK.jobs.*.> 1", "+OK") // receives copies from now on
			}
		}
		for _, sequence := range []int{1, 3, 4, 5} {
			scenario.Expect(t, watch, fmt.Sprintf("MSG $JS.ACK.jobs.jobs:workers.1.%d.… 1 4", sequence))
			scenario.Expect(t, watch, "+ACK")
		}
		l.Send("GROUP INFO jobs:workers\n")
		l.Read()
		scenario.Expect(t, l, `…"records":{"in_flight":1,"delayed":0,"lost":0,"given_up":0,"stale_acks":4}…`)
	})
}

func TestRecordIsGivenUpAfterMaxDeliver(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "max_deliver=3")
		scenario.Request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
		scenario.Request(t, l, "SUB jobs workers 1", "+OK")
		for attempt := range 3 {
			subject := strings.Fields(scenario.Expect(t, l, fmt.Sprintf("MSG jobs/0@0 1 $JS.ACK.jobs.jobs:workers.%d.… 1", attempt+1)))[3]
			scenario.Expect(t, l, "x")
			scenario.Request(t, l, "PUB "+subject+" 4\n-NAK", "+OK")
		}
		harness.Eventually(t, "the record is given up", func() bool {
			l.Send("GROUP INFO jobs:workers\n")
			l.Read()
			info := l.Read()
			return strings.Contains(info, `"given_up":1`) && strings.Contains(info, `"lag":0`)
		})
	})
}

// All members read the same partition. Records with different keys must still be processed concurrently.
func TestOrderByKeySerializesEachKeyAcrossTenMembers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		scenario.CreateJobs(t, s, "order=key")
		const keys, each = 40, 50
		var mu sync.Mutex
		next := make(map[string]int) // by key
		working := make(map[string]bool)
		done, busy := 0, 0
		together := 0 // the most members that have worked at a time
		for range 10 {
			nc := scenario.DialNATS(t, s)
			if _, err := nc.QueueSubscribe("jobs", "workers", func(m *nats.Msg) {
				key := m.Header.Get("Key")
				mu.Lock()
				if working[key] || string(m.Data) != strconv.Itoa(next[key]) {
					t.Errorf("key %s: record %s arrives when %d is due; another one is in flight: %v", key, m.Data, next[key], working[key])
				}
				working[key] = true
				busy++
				together = max(together, busy)
				mu.Unlock()
				<-time.After(time.Millisecond) // the work
				mu.Lock()
				working[key] = false
				busy--
				next[key]++
				done++
				mu.Unlock()
				_ = m.Ack()
			}); err != nil {
				t.Fatal(err)
			}
			if err := nc.Flush(); err != nil {
				t.Fatal(err)
			}
		}
		nc := scenario.DialNATS(t, s)
		for i := range each {
			for k := range keys {
				m := nats.NewMsg("jobs")
				m.Header.Set("Key", strconv.Itoa(k))
				m.Data = []byte(strconv.Itoa(i))
				if err := nc.PublishMsg(m); err != nil {
					t.Fatal(err)
				}
			}
		}
		harness.Eventually(t, "all records are processed", func() bool {
			mu.Lock()
			defer mu.Unlock()
			return done == keys*each
		})
		t.Logf("at most %d members worked at a time", together)
		if together < 3 {
			t.Errorf("at most %d members worked at a time", together)
		}
	})
}

func TestDeadLetterIsStoredBeforeTheRecordLeaves(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "max_deliver=1 dead_letter=dead.jobs")
		scenario.Request(t, l, "GROUP CREATE dead.jobs:q share=records ack=explicit dead_letter=dead.jobs",
			"-ERR BAD_SETTING 'group dead.jobs:q reads the topic dead.jobs itself; …'")
		scenario.Request(t, l, "HPUB jobs#k 20 24\r\nNATS/1.0\r\nA: b c\r\n\r\ntext", "+OK jobs/0@0 disk")
		scenario.Request(t, l, "SEND jobs other", "+OK jobs/0@1 disk")
		member := s.Line()
		scenario.Request(t, member, "SUB jobs workers 1", "+OK")
		for _, answer := range []string{"-NAK", "+TERM no such job"} {
			var subject string
			for got := ""; !strings.Contains(got, "$JS.ACK."); {
				got = member.Read()
				if fields := strings.Fields(got); strings.Contains(got, "$JS.ACK.") {
					subject = fields[3]
				}
			}
			l.Send(fmt.Sprintf("PUB %s %d\n%s\n", subject, len(answer), answer))
			scenario.Expect(t, l, "+OK")
		}
		harness.Eventually(t, "both records are given up", func() bool {
			l.Send("GROUP INFO jobs:workers\n")
			l.Read()
			info := l.Read()
			return strings.Contains(info, `"given_up":2`) && strings.Contains(info, `"lag":0`)
		})
		l.Send("GET dead.jobs\n")
		for _, want := range []string{
			"HMSG dead.jobs/0@0 …", "NATS/1.0", "Key: k", "A: b c", "Dead-Letter-Cause: the last member refused it (-NAK)", "Dead-Letter-Attempts: 1",
			"Dead-Letter-Source: jobs/0@0", "Dead-Letter-Group: jobs:workers", "Dead-Letter-Id: …", "", "text",
			"HMSG dead.jobs/0@1 …", "NATS/1.0", "Dead-Letter-Cause: a member ended it (+TERM): no such job", "Dead-Letter-Attempts: 1",
			"Dead-Letter-Source: jobs/0@1", "Dead-Letter-Group: jobs:workers", "Dead-Letter-Id: …", "", "other", "+OK dead.jobs/0@2",
		} {
			scenario.Expect(t, l, want)
		}
	})
}

func TestSeekMovesAQueueGroup(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l, member := scenario.CreateJobs(t, s, ""), s.Line()
		for i := range 3 {
			scenario.Request(t, l, fmt.Sprintf("SEND jobs %d", i), fmt.Sprintf("+OK jobs/0@%d disk", i))
		}
		scenario.Request(t, member, "SUB jobs workers 1", "+OK")
		var subject string
		for i := range 3 {
			subject = strings.Fields(scenario.Expect(t, member, fmt.Sprintf("MSG jobs/0@%d …", i)))[3]
			scenario.Expect(t, member, strconv.Itoa(i))
		}
		scenario.Request(t, l, "GROUP SEEK jobs:workers jobs@1", "-ERR GROUP_ACTIVE …")
		scenario.Request(t, l, "GROUP SEEK jobs:workers jobs@1 force=true", "DATA …")
		scenario.Expect(t, l, `…"from":0,"to":1}]}`)
		scenario.Request(t, l, "PUB "+subject+" 0\n", "+OK") // it is from before the seek
		for i := 1; i < 3; i++ {
			scenario.Expect(t, member, fmt.Sprintf("MSG jobs/0@%d …", i))
			scenario.Expect(t, member, strconv.Itoa(i))
		}
		scenario.Request(t, l, "COMMITTED jobs:workers", "DATA …")
		scenario.Expect(t, l, `…"offset":1}]}`)
	})
}

func TestDeletedGroupEndsItsSubscriptions(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l, member := scenario.CreateJobs(t, s, ""), s.Line()
		scenario.Request(t, member, "SUB jobs workers 1", "+OK")
		scenario.Request(t, l, "GROUP DELETE jobs:workers", "-ERR GROUP_ACTIVE …")
		scenario.Request(t, l, "GROUP DELETE jobs:workers force=true", "+OK jobs:workers")
		scenario.Expect(t, member, "-ERR ASYNC UNKNOWN_GROUP 'SUB jobs: …the group was deleted; subscribe again'")
		scenario.Request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
		scenario.Request(t, member, "SUB jobs workers 1", "+OK") // the sid is free
		scenario.Request(t, l, "SEND jobs y", "+OK jobs/0@1 disk")
		scenario.Expect(t, member, "MSG jobs/0@1 1 1")
	})
}

func TestQueueGroupReadsARecreatedTopicFromItsStart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l, member := scenario.CreateJobs(t, s, ""), s.Line()
		scenario.Request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
		scenario.Request(t, member, "SUB jobs workers 1", "+OK")
		old := strings.Fields(scenario.Expect(t, member, "MSG jobs/0@0 …"))[3]
		scenario.Expect(t, member, "x")
		scenario.Request(t, l, "TOPIC DELETE jobs", "+OK jobs")
		scenario.Request(t, l, "SEND jobs y", "+OK jobs/0@0 disk")
		scenario.Expect(t, member, "MSG jobs/0@0 …")
		scenario.Expect(t, member, "y")
		scenario.Request(t, l, "PUB "+old+" 0\n", "+OK") // it is of the deleted topic
		l.Send("GROUP INFO jobs:workers\n")
		l.Read()
		scenario.Expect(t, l, `…"lag":1,…"stale_acks":1}…`)
	})
}

func TestDeliveriesAreCountedOverARestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "max_deliver=3")
		scenario.Request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
		scenario.Request(t, l, "SUB jobs workers 1", "+OK")
		for attempt := 1; attempt <= 2; attempt++ {
			subject := strings.Fields(scenario.Expect(t, l, fmt.Sprintf("MSG jobs/0@0 1 $JS.ACK.jobs.jobs:workers.%d.… 1", attempt)))[3]
			scenario.Expect(t, l, "x")
			if attempt == 2 {
				break
			}
			scenario.Request(t, l, "PUB "+subject+" 4\n-NAK", "+OK")
		}
		if code := s.Stop(); code != 0 {
			t.Fatal(code)
		}
		s.Start()
		l = s.Line()
		scenario.Request(t, l, "SUB jobs workers 1", "+OK")
		scenario.Expect(t, l, "MSG jobs/0@0 1 $JS.ACK.jobs.jobs:workers.3.… 1")
	})
}

func TestConflictingGroupSettingsAreRefused(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		l := sim.StartServer(t).Line()
		for _, row := range [][2]string{
			{"CREATE workers share=records ack=none", "…cannot have share=records: …"},
			{"CREATE workers ack=explicit", "…cannot have ack=explicit: …"},
			{"CREATE a:b ack=explicit ack_wait=1s", "ack_wait needs share=records; …"},
			{"CREATE a:b share=records", "a queue needs the setting ack; …"},
			{"CREATE a:b share=records ack=none ack_wait=1s", "ack_wait needs ack=explicit; …"},
			{"CREATE a:b share=records ack=explicit ack_wait=0", "…ack_wait…"},
			{"CREATE a:b share=records ack=explicit backoff=1s,x", "…backoff…"},
			{"CREATE a:b share=records ack=explicit max_deliver=0", "…max_deliver…"},
			{"CREATE a:b share=records ack=explicit dead_letter=a", "group a:b reads the topic a itself; …"},
		} {
			scenario.Request(t, l, "GROUP "+row[0], "-ERR BAD_SETTING '"+row[1]+"'")
		}
		scenario.Request(t, l, "GROUP CREATE a:b share=records ack=none", "+OK a:b")
		scenario.Request(t, l, "GROUP ALTER a:b share=partitions", "-ERR BAD_SETTING 'share cannot be altered; …'")
		scenario.Request(t, l, "GROUP ALTER a:b ack=explicit order=key backoff=1s,10s max_deliver=5", "+OK a:b")
		scenario.Request(t, l, "JOIN a:b a", "-ERR BAD_SETTING 'group a:b has share=records; …'")
	})
}

// A matching topic is created while the group has no member, and the server then restarts. The group must read that
// topic from its first record.
func TestQueueGroupReadsTopicsThatCameWithoutIt(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "TOPIC CREATE w.a", "+OK w.a")
		scenario.Request(t, l, "SUB w.* q 1", "+OK")
		scenario.Request(t, l, "UNSUB 1", "+OK")
		scenario.Request(t, l, "SEND w.b x", "+OK w.b/0@0 disk")
		if code := s.Stop(); code != 0 {
			t.Fatal(code)
		}
		s.Start()
		l = s.Line()
		scenario.Request(t, l, "SUB w.* q 1", "+OK")
		scenario.Expect(t, l, "MSG w.b/0@0 1 1")
	})
}

func TestLateAckCountsAndLateNakIsIgnored(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "")
		scenario.Request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
		scenario.Request(t, l, "SEND jobs y", "+OK jobs/0@1 disk")
		receive := func() (subjects [2]string) {
			scenario.Request(t, l, "SUB jobs workers 1", "+OK")
			for i := range subjects {
				subjects[i] = strings.Fields(scenario.Expect(t, l, fmt.Sprintf("MSG jobs/0@%d 1 $JS.ACK.jobs.jobs:workers.1.… 1", i)))[3]
				l.Read()
			}
			return subjects
		}
		old := receive()
		s.Kill()
		s.Start()
		l = s.Line()
		receive()
		scenario.Request(t, l, "PUB "+old[0]+" 4\n-NAK", "+OK") // the new delivery must not end with it
		scenario.Request(t, l, "PUB "+old[1]+" 4\n+ACK", "+OK") // the record is processed, whenever it was delivered
		scenario.AwaitJobsInfo(t, s, `"lag":1,`, `"in_flight":1,`, `"stale_acks":1}`)
		cut := old[0][:strings.LastIndex(old[0], ".")]
		scenario.Request(t, l, "PUB "+cut+" 4\n+ACK", "-ERR BAD_ADDRESS '…is not the whole reply subject of a record; …'")
	})
}

// The group is at max_ack_pending, which must not delay the redelivery of a record whose ack_wait has expired.
func TestFullGroupRedeliversOnTime(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := scenario.CreateJobs(t, s, "ack_wait=20ms max_ack_pending=1")
		scenario.Request(t, l, "SEND jobs x", "+OK jobs/0@0 disk")
		scenario.Request(t, l, "SUB jobs workers 1", "+OK")
		attempt := 0
		harness.Eventually(t, "it is delivered 100 times", func() bool {
			attempt++
			scenario.Expect(t, l, fmt.Sprintf("MSG jobs/0@0 1 $JS.ACK.jobs.jobs:workers.%d.… 1", attempt))
			l.Read()
			return attempt == 100
		})
	})
}
