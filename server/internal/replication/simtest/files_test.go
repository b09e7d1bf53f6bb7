package simtest

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

func TestFilesLostOnARunningBrokerAreFetchedAgain(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{})
		c.FillSegments()
		for _, tc := range []struct {
			name   string
			leader bool
			harm   func(b *testcluster.Broker, files []string) error
		}{
			{"directory of a follower", false, func(b *testcluster.Broker, _ []string) error { return b.Files().RemoveAll(b.Dir("t", 0)) }},
			{"directory of the leader is moved", true, func(b *testcluster.Broker, _ []string) error {
				return b.Files().Rename(b.Dir("t", 0), filepath.Join(b.Data, "away"))
			}},
			{"active segment is shortened", true, func(b *testcluster.Broker, files []string) error { return shorten(b, files[len(files)-1]) }},
			{"active segment is shortened again", true, func(b *testcluster.Broker, files []string) error {
				err := shorten(b, files[len(files)-1])
				c.Send(b, "all") // an append notices it first
				return err
			}},
			{"closed segment is shortened", false, func(b *testcluster.Broker, files []string) error { return shorten(b, files[1]) }},
			{"first segment", true, func(b *testcluster.Broker, files []string) error { return b.Files().Remove(files[0]) }},
		} {
			t.Log(tc.name)
			victim := c.Broker(c.WaitInSync("t")[0].Leader)
			if !tc.leader {
				victim = c.Others(victim)[0]
			}
			if err := tc.harm(victim, trouble.Segments(t, victim, "t", 0)); err != nil {
				t.Fatal(err)
			}
			testcluster.Await(t, "the copies are equal without a publish", func() error { return c.CompareCopies("t", 0) })
			c.Verify()
		}
	})
}

func TestIDsOfTrimmedRecordsLastOnEveryReplica(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := startTrouble(t, testcluster.Options{})
		c.Must(c.Leader, "TOPIC ALTER t duplicate.window=10m")
		publish := func(b *testcluster.Broker) testcluster.Answer {
			const header = "NATS/1.0\r\nNats-Msg-Id: job\r\n\r\n"
			return c.Must(b, fmt.Sprintf("HPUB t %d %d\r\n%sx", len(header), len(header)+1, header))
		}
		c.Third.Kill() // it never gets the record
		first := publish(c.Leader)
		c.Publish(c.Leader)
		c.Must(c.Leader, "TOPIC TRIM t/0@latest")
		c.Third.Start()
		c.WaitInSync("t")
		for led := map[int]bool{}; len(led) < len(c.Brokers); {
			leader := c.Broker(c.WaitInSync("t")[0].Leader)
			if led[leader.ID] = true; publish(leader).Offset != first.Offset {
				t.Fatalf("broker %d has stored the retry", leader.ID)
			}
			leader.Stop()
			leader.Start()
		}
		testcluster.Kill(c.Brokers...)
		c.StartAll()
		if again := publish(c.Third); again.Offset != first.Offset {
			t.Errorf("after a crash the retry gets %q", again.Line)
		}
	})
}

func TestFailedChangeOfATopicIsRetried(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := trouble.New(t, sim.Start(t, testcluster.Options{Alone: true}))
		b := c.Brokers[0]
		c.Must(b, "SEND t x")
		trash := filepath.Join(b.Data, "trash")
		if err := errors.Join(b.Files().Rename(trash, trash+"-away"), vfs.WriteNew(b.Files(), trash, nil)); err != nil {
			t.Fatal(err)
		}
		c.Must(b, "TOPIC DELETE t")
		if _, err := b.Files().Stat(b.Dir("t", 0)); err != nil {
			t.Fatalf("the deletion has not failed: %v", err)
		}
		if err := errors.Join(b.Files().Remove(trash), b.Files().Rename(trash+"-away", trash)); err != nil {
			t.Fatal(err)
		}
		testcluster.Await(t, "the log is deleted", func() error {
			if _, err := b.Files().Stat(b.Dir("t", 0)); err == nil {
				return fs.ErrExist
			}
			return nil
		})
	})
}
