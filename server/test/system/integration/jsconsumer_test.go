package integration

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func consumerInfo(t *testing.T, c jetstream.Consumer) *jetstream.ConsumerInfo {
	t.Helper()
	info, err := c.Info(t.Context())
	must(t, err)
	return info
}

func TestAckAllCountsForEarlierMessagesAlsoAfterARestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S"})
	publish(t, js, "S", "1", "2", "3", "4", "5")
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c", AckPolicy: jetstream.AckAllPolicy, AckWait: time.Hour})
	all := []jetstream.Msg{pullOne(t, c), pullOne(t, c), pullOne(t, c), pullOne(t, c)}
	must(t, all[1].DoubleAck(t.Context()))
	if info := consumerInfo(t, c); info.NumAckPending != 2 || info.AckFloor.Stream != 2 {
		t.Errorf("after the second acknowledgement: %+v", info)
	}
	s.Kill()
	s.Restart()
	_, c = reopen(t, s, "S", "c")
	_, err := connectNATS(t, s).Request(all[3].Reply(), nil, harness.Patience)
	must(t, err)
	wantFetch(t, c, "S=5")

	_, parted := stream(t, s, jetstream.StreamConfig{Name: "P", Metadata: map[string]string{"trunkline.partitions": "2"}})
	if _, err := parted.CreateConsumer(t.Context(), jetstream.ConsumerConfig{AckPolicy: jetstream.AckAllPolicy}); err == nil || !strings.Contains(err.Error(), "several partitions") {
		t.Errorf("with partitions: %v", err)
	}
}

func TestPauseOutlastsAnUpdateAndARestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S"})
	publish(t, js, "S", "1", "2")
	wantFetch(t, consumer(t, made, jetstream.ConsumerConfig{Durable: "c"}), "S=1")
	if pause, err := made.PauseConsumer(t.Context(), "c", time.Now().Add(time.Hour)); err != nil || !pause.Paused || pause.PauseRemaining <= 0 {
		t.Fatalf("got %+v, %v", pause, err)
	}
	if out, _ := harness.NewConsole(t, s.Client).Run(t, "trunkline group info S:c; trunkline doctor"); strings.Count(out, "paused until") != 2 {
		t.Errorf("the commands do not show the pause:\n%s", out)
	}
	wantNone := func(c jetstream.Consumer) {
		t.Helper()
		if m, err := c.Next(jetstream.FetchMaxWait(100 * time.Millisecond)); !errors.Is(err, nats.ErrTimeout) || !consumerInfo(t, c).Paused {
			t.Fatalf("a paused consumer sends %v, %v", m, err)
		}
	}
	wantNone(consumer(t, made, jetstream.ConsumerConfig{Durable: "c", Description: "new"}))
	s.Kill()
	s.Restart()
	made, c := reopen(t, s, "S", "c")
	wantNone(c)
	end := time.Now().Add(200 * time.Millisecond)
	_, err := made.PauseConsumer(t.Context(), "c", end)
	must(t, err)
	if wantFetch(t, c, "S=2"); time.Now().Before(end) {
		t.Error("the pause has ended early")
	}
	if _, err := made.ResumeConsumer(t.Context(), "missing"); !errors.Is(err, jetstream.ErrConsumerNotFound) {
		t.Errorf("a missing consumer: %v", err)
	}
}

func TestLastPerSubjectOutlastsARestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := stream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
	for i, key := range []string{"a", "b", "a", "other.x", "c", "b", "c"} {
		publish(t, js, "s."+key, fmt.Sprint(i+1))
	}
	c := consumer(t, made, jetstream.ConsumerConfig{Durable: "c", DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, FilterSubject: "s.*"})
	ordered, err := made.OrderedConsumer(t.Context(), jetstream.OrderedConsumerConfig{
		DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, FilterSubjects: []string{"s.a", "s.c"}, HeadersOnly: true,
	})
	must(t, err)
	all, err := ordered.Messages()
	must(t, err)
	var got []string
	for range 2 {
		m, err := all.Next()
		must(t, err)
		meta, _ := m.Metadata()
		got = append(got, fmt.Sprintf("%s@%d%s, %d more", m.Subject(), meta.Sequence.Stream, m.Data(), meta.NumPending))
	}
	all.Stop()
	if diff := cmp.Diff([]string{"s.a@3, 1 more", "s.c@7, 0 more"}, got); diff != "" {
		t.Error(diff)
	}
	publish(t, js, "s.b", "8", "9")
	wantFetch(t, c, "s.a=3")
	s.Kill()
	s.Restart()
	if _, c = reopen(t, s, "S", "c"); c.CachedInfo().NumPending != 4 {
		t.Errorf("%d messages wait", c.CachedInfo().NumPending)
	}
	wantFetch(t, c, "s.b=6", "s.c=7", "s.b=8", "s.b=9")
}

func TestNewSettingsOfConsumersKeepEarlierVersionsAway(t *testing.T) {
	t.Parallel()
	for _, c := range []jetstream.ConsumerConfig{
		{AckPolicy: jetstream.AckAllPolicy}, {PauseUntil: new(time.Now())}, {DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, FilterSubject: "S"},
	} {
		s := harness.Start(t, "--metadata", "embedded") // a cluster has its level instead
		_, made := stream(t, s, jetstream.StreamConfig{Name: "S"})
		for i, config := range []jetstream.ConsumerConfig{{}, c} {
			consumer(t, made, config)
			text, err := os.ReadFile(filepath.Join(s.Data, "meta.properties"))
			if must(t, err); strings.Contains(string(text), "format=5") != (i == 1) {
				t.Errorf("after %+v: %s", config, text)
			}
		}
		s.Kill()
	}
}
