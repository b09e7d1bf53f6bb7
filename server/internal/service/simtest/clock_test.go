package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const (
	clockDay  = 24 * time.Hour
	clockYear = 365 * clockDay
)

// withClock runs a test twice: the clock is set while the server runs, and while it is stopped.
func withClock(t *testing.T, test func(t *testing.T, b *testcluster.Broker, set func(time.Duration))) {
	for name, restarts := range map[string]bool{"running": false, "stopped": true} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				c := sim.Start(t, testcluster.Options{Alone: true})
				b := c.Brokers[0]
				test(t, b, func(offset time.Duration) {
					if restarts {
						b.Stop()
						defer b.Start()
					}
					sim.SetClock(c, b, offset)
				})
			})
		})
	}
}

func TestWrongClockKeepsTheMessagesOfALongMaxAge(t *testing.T) {
	withClock(t, func(t *testing.T, b *testcluster.Broker, set func(time.Duration)) {
		scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "t", MaxAge: clockDay})
		for i, offset := range []time.Duration{-clockYear, 0, clockYear, 0} {
			scenario.Ask(t, b, fmt.Sprint("SEND t ", i), "+OK")
			set(offset)
			<-time.After(10 * time.Second)
		}
		scenario.WantMessages(t, b, "t", "0 1 2 3")
	})
}

func TestLocksAndSchedulesWaitOnlyTheirLengthAfterTheClockIsCorrected(t *testing.T) {
	withClock(t, func(t *testing.T, b *testcluster.Broker, set func(time.Duration)) {
		set(clockYear)
		scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "age", MaxAge: 10 * time.Second, AllowMsgTTL: true})
		scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "ttl", AllowMsgTTL: true})
		js, _ := scenario.CreateStream(t, b, scheduling)
		scenario.Publish(t, js, "age", "lock")
		_, err := js.Publish(t.Context(), "ttl", []byte("lock"), jetstream.WithMsgTTL(10*time.Second))
		scenario.Must(t, err)
		publishSchedule(t, js, "a", "@every 10s")
		<-time.After(time.Second)
		set(0)
		before := len(scenario.FetchValues(t, b, "S"))
		for _, want := range []string{"lock", ""} {
			<-time.After(6 * time.Second)
			scenario.WantMessages(t, b, "age", want)
			scenario.WantMessages(t, b, "ttl", want)
		}
		if n := len(scenario.FetchValues(t, b, "S")) - before; n != 1 {
			t.Errorf("%d messages were due, want 1", n)
		}
	})
}

func TestClockThatWasBehindMakesNoScheduleDue(t *testing.T) {
	withClock(t, func(t *testing.T, b *testcluster.Broker, set func(time.Duration)) {
		js, _ := scenario.CreateStream(t, b, scheduling)
		publishSchedule(t, js, "a", "@every 1h")
		for _, offset := range []time.Duration{-clockYear, 0} {
			set(offset)
			<-time.After(5 * time.Second)
		}
		scenario.WantMessages(t, b, "S", "a")
	})
}

func TestTombstoneStaysForItsTimeUnderAWrongClock(t *testing.T) {
	for _, offsets := range [][2]time.Duration{{0, clockYear}, {-clockYear, 0}, {clockYear, 0}} {
		withClock(t, func(t *testing.T, b *testcluster.Broker, set func(time.Duration)) {
			scenario.Ask(t, b, "TOPIC CREATE t cleanup=compact compact.tombstones=2m", "+OK")
			set(offsets[0])
			var batch record.Builder
			batch.Reset(nil)
			batch.Append(&record.Record{Key: []byte("deleted")})
			batch.Append(&record.Record{Key: []byte("kept"), Value: []byte("a")})
			bytes := batch.Finish(0, 0)
			scenario.Ask(t, b, fmt.Sprintf("PRODUCE t/0 %d\r\n%s", len(bytes), []byte(bytes)), "+OK")
			wantAfterPass := func(want int) {
				t.Helper()
				scenario.Ask(t, b, "TOPIC COMPACT t", "+OK")
				<-time.After(10 * time.Second)
				if got := scenario.FetchValues(t, b, "t"); len(got) != want {
					t.Errorf("clocks %v: got %q, want %d records", offsets, got, want)
				}
			}
			wantAfterPass(2)
			set(offsets[1])
			wantAfterPass(2)
			<-time.After(2 * time.Minute)
			wantAfterPass(1)
		})
	}
}

func TestReplacedBrokerWithAWrongClockKeepsTheMessages(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		js, _ := scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "t", MaxAge: clockDay, Replicas: 3})
		scenario.Publish(t, js, "t", "a")
		b := c.Broker(c.WaitInSync("t")[0].Leader)
		<-time.After(5 * time.Second)
		b.Stop()
		b.Wipe()
		sim.SetClock(c, b, clockYear)
		b.Start()
		for c.WaitInSync("t")[0].Leader != b.ID {
			leader := c.Broker(c.WaitInSync("t")[0].Leader)
			leader.Stop()
			leader.Start()
		}
		<-time.After(10 * time.Second)
		scenario.WantMessages(t, b, "t", "a")
		if !strings.Contains(b.Log(), "far from the saved time") {
			t.Error("the broker has not taken the time of the others")
		}
	})
}
