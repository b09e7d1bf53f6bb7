package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

func TestAckAllCountsForEarlierMessagesAlsoAfterARestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
		scenario.Publish(t, js, "S", "1", "2", "3", "4", "5")
		c := scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", AckPolicy: jetstream.AckAllPolicy, AckWait: time.Hour})
		all := []jetstream.Msg{scenario.PullOne(t, c), scenario.PullOne(t, c), scenario.PullOne(t, c), scenario.PullOne(t, c)}
		scenario.Must(t, all[1].DoubleAck(t.Context()))
		if info := scenario.ConsumerInfo(t, c); info.NumAckPending != 2 || info.AckFloor.Stream != 2 {
			t.Errorf("after the second acknowledgement: %+v", info)
		}
		s.Kill()
		s.Start()
		_, c = scenario.Reopen(t, s, "S", "c")
		_, err := scenario.DialNATS(t, s).Request(all[3].Reply(), nil, harness.Patience)
		scenario.Must(t, err)
		scenario.WantFetch(t, c, "S=5")

		_, parted := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "P", Metadata: map[string]string{"trunkline.partitions": "2"}})
		if _, err := parted.CreateConsumer(t.Context(), jetstream.ConsumerConfig{AckPolicy: jetstream.AckAllPolicy}); err == nil ||
			!strings.Contains(err.Error(), "several partitions") {
			t.Errorf("with partitions: %v", err)
		}
	})
}

func TestLastPerSubjectOutlastsARestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
		for i, key := range []string{"a", "b", "a", "other.x", "c", "b", "c"} {
			scenario.Publish(t, js, "s."+key, fmt.Sprint(i+1))
		}
		c := scenario.CreateConsumer(t, made,
			jetstream.ConsumerConfig{Durable: "c", DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, FilterSubject: "s.*"})
		ordered, err := made.OrderedConsumer(t.Context(), jetstream.OrderedConsumerConfig{
			DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, FilterSubjects: []string{"s.a", "s.c"}, HeadersOnly: true,
		})
		scenario.Must(t, err)
		all, err := ordered.Messages()
		scenario.Must(t, err)
		var got []string
		for range 2 {
			m, err := all.Next()
			scenario.Must(t, err)
			meta, _ := m.Metadata()
			got = append(got, fmt.Sprintf("%s@%d%s, %d more", m.Subject(), meta.Sequence.Stream, m.Data(), meta.NumPending))
		}
		all.Stop()
		if diff := cmp.Diff([]string{"s.a@3, 1 more", "s.c@7, 0 more"}, got); diff != "" {
			t.Error(diff)
		}
		scenario.Publish(t, js, "s.b", "8", "9")
		scenario.WantFetch(t, c, "s.a=3")
		s.Kill()
		s.Start()
		if _, c = scenario.Reopen(t, s, "S", "c"); c.CachedInfo().NumPending != 4 {
			t.Errorf("%d messages wait", c.CachedInfo().NumPending)
		}
		scenario.WantFetch(t, c, "s.b=6", "s.c=7", "s.b=8", "s.b=9")
	})
}
