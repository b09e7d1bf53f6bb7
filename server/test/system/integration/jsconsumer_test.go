package integration

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestPauseOutlastsAnUpdateAndARestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
	scenario.Publish(t, js, "S", "1", "2")
	scenario.WantFetch(t, scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c"}), "S=1")
	if pause, err := made.PauseConsumer(t.Context(), "c", time.Now().Add(time.Hour)); err != nil || !pause.Paused || pause.PauseRemaining <= 0 {
		t.Fatalf("got %+v, %v", pause, err)
	}
	if out, _ := harness.NewConsole(t, s.Client).Run(t, "trunkline group info S:c; trunkline doctor"); strings.Count(out, "paused until") != 2 {
		t.Errorf("the commands do not show the pause:\n%s", out)
	}
	wantNone := func(c jetstream.Consumer) {
		t.Helper()
		if m, err := c.Next(jetstream.FetchMaxWait(100 * time.Millisecond)); !errors.Is(err, nats.ErrTimeout) || !scenario.ConsumerInfo(t, c).Paused {
			t.Fatalf("a paused consumer sends %v, %v", m, err)
		}
	}
	wantNone(scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", Description: "new"}))
	s.Kill()
	s.Restart()
	made, c := scenario.Reopen(t, s, "S", "c")
	wantNone(c)
	end := time.Now().Add(200 * time.Millisecond)
	_, err := made.PauseConsumer(t.Context(), "c", end)
	scenario.Must(t, err)
	if scenario.WantFetch(t, c, "S=2"); time.Now().Before(end) {
		t.Error("the pause has ended early")
	}
	if _, err := made.ResumeConsumer(t.Context(), "missing"); !errors.Is(err, jetstream.ErrConsumerNotFound) {
		t.Errorf("a missing consumer: %v", err)
	}
}
