package simtest

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// steadyWorker takes one job after another, and acknowledges each a little later without waiting for a reply.
type steadyWorker struct {
	mu   sync.Mutex
	runs map[string]int // by job
}

// start works until stop is called, which returns when all acknowledgements have reached the broker.
func (w *steadyWorker) start(t *testing.T, nc *nats.Conn) (stop func()) {
	var jobs, puller sync.WaitGroup
	stopped := make(chan struct{})
	sub, err := nc.Subscribe(nats.NewInbox(), func(m *nats.Msg) {
		if len(m.Data) == 0 {
			return
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.runs[string(m.Data)]++
		jobs.Go(func() {
			<-time.After(7 * time.Millisecond)
			if err := nc.Publish(m.Reply, []byte("+ACK")); err != nil {
				t.Error(err)
			}
		})
	})
	scenario.Must(t, err)
	puller.Go(func() {
		for {
			select {
			case <-stopped:
				return
			case <-time.After(5 * time.Millisecond):
			}
			if err := nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT.JOBS.workers", sub.Subject, []byte(`{"batch":1,"expires":50000000}`)); err != nil {
				t.Error(err)
			}
		}
	})
	return func() {
		close(stopped)
		puller.Wait()
		<-time.After(time.Second) // the last requests expire
		w.mu.Lock()
		scenario.Must(t, sub.Unsubscribe())
		w.mu.Unlock()
		jobs.Wait()
		scenario.Must(t, nc.Flush())
	}
}

func TestRollingRestartRepeatsNoJetStreamJob(t *testing.T) {
	for _, maxDeliver := range []int{-1, 1} {
		t.Run(fmt.Sprint("max_deliver ", maxDeliver), func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				const jobs = 3000
				c := sim.Start(t, scenario.Options(3))
				_, stream := scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"jobs"}, Replicas: 3})
				config := jetstream.ConsumerConfig{Durable: "workers", AckWait: time.Hour, MaxDeliver: maxDeliver}
				consumer := scenario.CreateConsumer(t, stream, config)
				scenario.PublishNumbers(t, scenario.DialNATS(t, c.Brokers[0]), "jobs", 0, jobs)
				long := scenario.PullOne(t, consumer)
				w := steadyWorker{runs: map[string]int{string(long.Data()): 1}}
				for range 4 {
					c.WaitReplicated()
					stopping := scenario.Coordinator(t, c.Brokers, "JOBS:workers")
					stop := w.start(t, scenario.DialNATS(t, c.Others(stopping)[0]))
					<-time.After(100 * time.Millisecond)
					stopping.Stop()
					stopping.Start()
					<-time.After(500 * time.Millisecond)
					stop()
				}
				scenario.Acknowledge(t, c.Brokers[0], long.Reply(), "+ACK")
				_, consumer = scenario.Reopen(t, c.Brokers[0], "JOBS", "workers")
				harness.Eventually(t, "no job is pending", func() bool { return scenario.ConsumerInfo(t, consumer).NumAckPending == 0 })
				done := jobs - int(scenario.ConsumerInfo(t, consumer).NumPending)
				if len(w.runs) != done || done < 400 {
					t.Errorf("%d jobs have run, and the consumer has finished %d", len(w.runs), done)
				}
				for job, n := range w.runs {
					if _, err := strconv.Atoi(job); err != nil || n != 1 {
						t.Errorf("job %q has run %d times", job, n)
					}
				}
			})
		})
	}
}
