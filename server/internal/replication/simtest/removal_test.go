package simtest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestRemovalsReachEveryReplicaBeforeItLeads(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		js, _ := jetstream.New(scenario.DialNATS(t, c.Brokers[0])) // only options fail
		retry := func(what string, try func(context.Context) error) {
			t.Helper()
			testcluster.Await(t, what, func() error {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				return try(ctx)
			})
		}
		var stream jetstream.Stream
		retry("the stream is created", func(ctx context.Context) (err error) {
			stream, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, MaxMsgsPerSubject: 2, Replicas: 3})
			return err
		})
		publish := func(values ...string) {
			for _, v := range values {
				retry(v+" is published", func(ctx context.Context) error {
					_, err := js.Publish(ctx, "s."+v[:1], []byte(v), jetstream.WithMsgID(v))
					return err
				})
			}
		}
		remove := func(sequence uint64) {
			retry("a message is deleted", func(ctx context.Context) error {
				_ = stream.DeleteMsg(ctx, sequence) // a second attempt finds no message
				if _, err := stream.GetMsg(ctx, sequence); !errors.Is(err, jetstream.ErrMsgNotFound) {
					return fmt.Errorf("the get returns %v", err)
				}
				return nil
			})
		}
		reconnect := func(b *testcluster.Broker) {
			js, _ = jetstream.New(scenario.DialNATS(t, b))
			retry("the stream is found", func(ctx context.Context) (err error) {
				stream, err = js.Stream(ctx, "S")
				return err
			})
		}
		// killLeader checks what the others read afterwards.
		killLeader := func(want string) (dead *testcluster.Broker) {
			t.Helper()
			dead = c.Broker(c.WaitInSync("S")[0].Leader)
			dead.Kill()
			for _, b := range c.Others(dead) {
				var got []string
				for _, r := range b.ReadAll("S", 0) {
					got = append(got, r.Value)
				}
				if fmt.Sprint(got) != want {
					t.Fatalf("after the end of broker %d, broker %d reads %v; want %s", dead.ID, b.ID, got, want)
				}
			}
			return dead
		}

		publish("k1", "a1", "a2", "a3", "b1")
		remove(4)
		publish("b2", "b3")
		away := killLeader("[k1 a2 b2 b3]")
		reconnect(c.Others(away)[0])
		remove(6)
		publish("c1")
		away.Start()
		forgetful := killLeader("[k1 a2 b3 c1]")
		if err := forgetful.Files().RemoveAll(filepath.Join(forgetful.Data, "removed")); err != nil {
			t.Fatal(err)
		}
		forgetful.Start()
		c.WaitInSync("S")
		for _, b := range []*testcluster.Broker{away, forgetful} { // each leads once
			for tries := 0; c.WaitInSync("S")[0].Leader != b.ID && tries < 2; tries++ {
				killLeader("[k1 a2 b3 c1]").Start()
			}
		}

		// Without a follower, a deletion is not answered with success.
		leader := c.Broker(c.WaitInSync("S")[0].Leader)
		if files := removalFiles(t, forgetful); len(files) != 1 {
			t.Errorf("the replica without its list has %v", files)
		}
		reconnect(leader)
		testcluster.Kill(slices.Clone(c.Others(leader))...)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := stream.DeleteMsg(ctx, 1); err == nil {
			t.Error("the leader alone has deleted a message")
		}
	})
}

// removalFiles returns a broker's lists of removed records.
func removalFiles(t *testing.T, b *testcluster.Broker) (all []fs.DirEntry) {
	dir := filepath.Join(b.Data, "removed")
	topics, err := b.Files().ReadDir(dir)
	scenario.Must(t, err)
	for _, topic := range topics {
		files, err := b.Files().ReadDir(filepath.Join(dir, topic.Name()))
		scenario.Must(t, err)
		all = append(all, files...)
	}
	return all
}

// On a full disk, the follower cannot save the list of removed records, and trimming is the way to free space.
func TestFollowerThatCannotStoreRemovalsStillTrims(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		nc := scenario.DialNATS(t, c.Brokers[0])
		js, _ := jetstream.New(nc) // only options fail
		testcluster.Await(t, "the stream is created", func() error {
			_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", MaxMsgs: 99, Replicas: 3})
			return err
		})
		leader := c.Broker(c.WaitInSync("S")[0].Leader)
		ask := func(request string) {
			testcluster.Await(t, request, func() error {
				if a := leader.Ask(request); !strings.HasPrefix(a.Line, "+OK") {
					return errors.New(a.Line)
				}
				return nil
			})
		}
		ask("TOPIC ALTER S segment.bytes=64KiB")
		for range 5 {
			testcluster.Await(t, "a message is published", func() error {
				_, err := js.Publish(t.Context(), "S", make([]byte, 40<<10))
				return err
			})
		}
		follower := c.Others(leader)[0]
		first, removed := filepath.Join(follower.Dir("S", 0), "00000000000000000000.log"), filepath.Join(follower.Data, "removed")
		if _, err := follower.Files().Stat(first); errors.Join(err,
			follower.Files().Rename(removed, removed+".away"), vfs.WriteNew(follower.Files(), removed, nil)) != nil {
			t.Fatal("the files of the follower are not as expected")
		}
		scenario.Must(t, nc.PublishRequest("$JS.API.STREAM.MSG.DELETE.S", nats.NewInbox(), []byte(`{"seq":5,"no_erase":true}`))) // it waits for the follower
		testcluster.Await(t, "the follower fails", func() error {
			if !strings.Contains(follower.Log(), "save the list of removed records") {
				return errors.New("its log has no such error")
			}
			return nil
		})
		ask("TOPIC TRIM S/0@latest")
		testcluster.Await(t, "the follower deletes its first segment", func() error {
			if _, err := follower.Files().Stat(first); err == nil {
				return errors.New("it exists")
			}
			return nil
		})
	})
}
