package simtest

import (
	"errors"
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
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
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

// A broker that is cut off from the metadata store keeps sending acknowledgements to the former coordinator.
func TestStoppingCoordinatorLosesNoAcknowledgementOfAnUninformedBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const jobs = 1000
		c := sim.Start(t, scenario.Options(3))
		_, stream := scenario.CreateStream(t, c.Brokers[0], jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"jobs"}, Replicas: 3})
		consumer := scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "workers", AckWait: time.Hour})
		scenario.PublishNumbers(t, scenario.DialNATS(t, c.Brokers[0]), "jobs", 0, jobs)
		batch, err := consumer.Fetch(jobs)
		scenario.Must(t, err)
		var replies []string
		for m := range batch.Messages() {
			replies = append(replies, m.Reply())
		}
		c.WaitReplicated()
		stopping := scenario.Coordinator(t, c.Brokers, "JOBS:workers")
		uninformed := c.Others(stopping)[0]
		nc := scenario.DialNATS(t, uninformed)
		c.Cut(uninformed.ID, testcluster.ZooKeeper)
		var worker sync.WaitGroup
		worker.Go(func() {
			for _, reply := range replies {
				<-time.After(200 * time.Microsecond) // some arrive during each step of the stop
				if err := nc.Publish(reply, []byte("+ACK")); err != nil {
					t.Error(err)
				}
			}
		})
		stopping.Stop()
		worker.Wait()
		c.Heal()
		_, consumer = scenario.Reopen(t, uninformed, "JOBS", "workers")
		harness.Eventually(t, "all jobs are finished", func() bool { return scenario.ConsumerInfo(t, consumer).AckFloor.Stream == jobs })
	})
}

func TestLateAcknowledgementAfterAnUncleanElectionFinishesNoNewJob(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, leader, follower := startWithTwoReplicas(t)
		scenario.API(t, leader, "CONSUMER.CREATE.jobs.c", `{"stream_name":"jobs","config":{"durable_name":"c","ack_policy":"all"}}`)
		c.WaitReplicated()
		follower.Stop()
		scenario.AwaitInSync(t, leader, "jobs", 1)
		scenario.Request(t, leader.Line(), "SEND jobs lost", "+OK…")
		_, consumer := scenario.Reopen(t, leader, "jobs", "c")
		late := scenario.PullOne(t, consumer).Reply()
		third := c.Broker(6 - leader.ID - follower.ID)
		leader.Stop()
		third.Stop() // so no coordinator remembers the delivery
		c.StartTogether(follower, third)
		scenario.AwaitAnswer(t, follower, "CLUSTER ELECT jobs/0 unclean=true", `"log_end":0`)
		scenario.AwaitAnswer(t, follower, "SEND jobs new", "jobs/0@0")
		scenario.AwaitAnswer(t, follower, "GROUP LAG jobs:c", `"lag":1`)
		if _, err := scenario.DialNATS(t, follower).Request(late, []byte("+ACK"), 5*time.Second); !errors.Is(err, nats.ErrTimeout) {
			t.Errorf("the late acknowledgement got %v, and not a timeout", err)
		}
		_, consumer = scenario.Reopen(t, follower, "jobs", "c")
		scenario.WantFetch(t, consumer, "jobs=new")
	})
}

func TestShortRequestGetsALastDeliveryFromASlowDisk(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		js, stream := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
		scenario.CreateConsumer(t, stream, jetstream.ConsumerConfig{Durable: "c", MaxDeliver: 1})
		scenario.Publish(t, js, "S", "job")
		defer s.SlowDisk(time.Second)()
		if got := scenario.API(t, s, "CONSUMER.MSG.NEXT.S.c", `{"batch":1,"expires":500000000}`); got != "job" {
			t.Errorf("got %q", got)
		}
	})
}
