package simtest

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestAttachOnlyReadsAndFollowsTheOwner(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, owner *testcluster.Broker) {
		owner.Stop()
		before := bucket.Counts()
		c, b := start(t, bucket, 3)
		expect(t, b, "TIER LIST", `"state":"detached"`, "TIER ATTACH none", "UNKNOWN_TOPIC", "TIER ATTACH t as=old", `"state":"attached"`,
			"TIER ATTACH t as=old", `"offsets":2`, "TOPIC INFO old", `"replicas":3`)
		for _, b := range c.Brokers {
			expect(t, b, "OFFSETS old/0", `"high_watermark":2`)
			wantValues(t, b, "old", 0, "a b")
			for _, change := range []string{"SEND old/0 x", "TOPIC TRIM old/0@1",
				"TOPIC ALTER old partitions=3", "TOPIC ALTER old tier=off accept_delete=true"} {
				expect(t, b, change, "NOT_SUPPORTED")
			}
		}
		scenario.RequestLines(t, b.Line(), "BEGIN\nSEND old x", "+OK", "-ERR NOT_SUPPORTED…")
		askKafka(t, c.Broker(c.WaitInSync("old")[0].Leader), kafkaconn.Produce("old", 0, kafkaconn.Batch("x")), kerr.InvalidRequest)
		expect(t, b, "TIER ATTACH t", "attached", "TOPIC DELETE t", "+OK")
		<-time.After(settleTime)
		if now := bucket.Counts(); now.Puts != before.Puts || now.Deletes != before.Deletes {
			t.Fatalf("the bucket was changed: %+v, before %+v", now, before)
		}
		owner.Start()
		growAndCommit(t, owner)
		<-time.After(2 * settleTime)
		wantValues(t, b, "old", 2, "c d")
		expect(t, b, "TOPIC INFO old", `"hidden":1`)
	})
}

func TestAttachedTopicNeedsNoDescriptionAfterItsDeletion(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, owner *testcluster.Broker) {
		_, b := start(t, bucket, 1)
		expect(t, b, "TIER ATTACH t", "attached")
		bucket.Remove(onlyID(t, b) + "/topic.json")
		scenario.AwaitAnswer(t, b, "CLUSTER INFO", "tier_upkeep")
		expect(t, owner, "TOPIC DELETE t", "+OK")
		<-time.After(3 * delay)
		if got := scenario.Query(b, "CLUSTER INFO"); !strings.Contains(got, "tier_conflict") || strings.Contains(got, "tier_upkeep") {
			t.Error(got)
		}
	})
}

func growAndCommit(t *testing.T, b *testcluster.Broker) {
	expect(t, b, "TOPIC ALTER t partitions=3 accept_reorder=true", "+OK")
	scenario.RequestLines(t, b.Line(), "BEGIN\nSEND t/2 c\nSEND t/1 c\nCOMMIT", "+OK", "+OK…", "+OK…", "+OK…")
	upload(t, b, "t/2", "d")
}

func TestTakeoverKeepsTheObjectsThatAnOlderManifestLacks(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, owner *testcluster.Broker) {
		key := onlyID(t, owner) + "/0/manifest"
		older, _ := bucket.Read(key)
		upload(t, owner, "t/0", "c", "d")
		owner.Stop()
		bucket.Write(key, older)
		_, b := start(t, bucket, 1)
		expect(t, b, "TIER TAKEOVER t force=true", `"offsets":4`, "SEND t/0 e", "t/0@4")
		<-time.After(3 * delay)
		wantValues(t, b, "t", 0, "a b c d e")
	})
}

func TestTakeoverWithAnOlderManifestAndADamagedObjectDeletesNothing(t *testing.T) {
	for name, row := range map[string]struct {
		damaged int // the offset of the object
		dialog  []string
	}{
		"in the middle": {2, []string{"TIER TAKEOVER t force=true", `"offsets":4`, "GET t/0@2 1", "STORAGE_UNAVAILABLE", "GET t/0@3 1", "t/0@3"}},
		"at the end":    {3, []string{"TIER TAKEOVER t force=true", `"offsets":3`, "GET t/0@2 1", "t/0@2"}},
	} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, owner *testcluster.Broker) {
				folder := onlyID(t, owner) + "/0/"
				older, _ := bucket.Read(folder + "manifest")
				upload(t, owner, "t/0", "c")
				upload(t, owner, "t/0", "d")
				owner.Stop()
				before := bucket.Keys(folder)
				bucket.Write(folder+"manifest", older)
				bucket.Write(bucket.Keys(fmt.Sprintf("%s%020d", folder, row.damaged))[0], []byte("damaged"))
				_, b := start(t, bucket, 1)
				expect(t, b, row.dialog...)
				<-time.After(3 * delay)
				if after := bucket.Keys(folder); !slices.Equal(before, after) {
					t.Errorf("the bucket had %v, and has %v", before, after)
				}
				expect(t, b, "TOPIC TRIM t/0@3", "+OK", "SEND t/0 e", "+OK")
			})
		})
	}
}

func TestRepeatedTakeoverListsNoStray(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, owner *testcluster.Broker) {
		folder := onlyID(t, owner) + "/1/"
		upload(t, owner, "t/1", "c")
		key := folder + "manifest"
		content, _ := bucket.Read(key)
		m, err := manifest.Decode(content)
		scenario.Must(t, err)
		owner.Stop()
		fenced := manifest.Manifest{Owner: m.Owner, Epoch: m.Epoch + 1} // as if the upload had come too late
		bucket.Write(key, fenced.Encode())
		access := tier.NewBucket(tier.Options{Store: bucket.Connect(9, nil), Logger: slog.New(slog.DiscardHandler)})
		defer access.Close()
		for range 2 {
			scenario.Must(t, access.TakeOver(t.Context(), tier.Folder(folder), m.Owner, tier.Successor{}))
		}
		stored, err := access.ReadManifest(t.Context(), tier.Folder(folder))
		if err != nil || stored.End != 0 || len(stored.Strays) != 1 {
			t.Errorf("%+v, %v", stored, err)
		}
	})
}

func TestTakeoverFindsDataMissingFromTheDescription(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, owner *testcluster.Broker) {
		fail(bucket, errAway, func(c membucket.Call) bool { return c.Op == membucket.Put && strings.HasSuffix(c.Key, ".json") })
		growAndCommit(t, owner)
		owner.Kill()
		bucket.Intercept(nil)
		_, b := start(t, bucket, 1)
		expect(t, b, "TIER TAKEOVER t force=true", `"partitions":3`, "TOPIC INFO t", `"hidden":1`, "SEND t/2 e", "+OK")
		wantValues(t, b, "t", 2, "c d e")
	})
}

func TestInterruptedTakeoverIsRepeatedAndFencesTheFormerOwner(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, owner *testcluster.Broker) {
		c, b := start(t, bucket, 3)
		fail(bucket, errAway, func(c membucket.Call) bool { return c.Op == membucket.Put && strings.HasSuffix(c.Key, "/1/manifest") })
		expect(t, b, "TIER TAKEOVER t force=true", errAway.Error(), "SEND t/0 x", "read-only")
		bucket.Intercept(nil)
		upload(t, owner, "t/1", "late")
		leader := c.Broker(c.WaitInSync("t")[1].Leader)
		leader.Kill()
		b = c.Others(leader)[0]
		expect(t, b, "TIER TAKEOVER t force=true", `"state":"owned"`, "TIER TAKEOVER t", `"state":"owned"`, "TIER TAKEOVER t as=second", "TOPIC_EXISTS")
		upload(t, b, "t/1", "next")
		wantValues(t, b, "t", 1, "late next")
		expect(t, owner, "TIER LIST", `"state":"frozen"`, "SEND t/0 x", "takeover", "TOPIC ALTER t partitions=3 accept_reorder=true", "takeover",
			"TOPIC DELETE t", "+OK", "TIER TAKEOVER t force=true", `"offsets":4`)
		testcluster.Kill(c.Brokers...)
		<-time.After(2 * delay)
		wantValues(t, owner, "t", 1, "late next")
	})
}

func TestListSkipsObjectsAndReportsDamageAndEqualNames(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, owner *testcluster.Broker) {
		id := onlyID(t, owner)
		for i := range 3000 {
			bucket.Write(fmt.Sprint(id, "/1/other", i), nil)
		}
		_, b := start(t, bucket, 1)
		before := bucket.Counts().Lists
		if onlyID(t, b) != id || bucket.Counts().Lists > before+2 {
			t.Errorf("%d listings", bucket.Counts().Lists-before)
		}
		expect(t, b, "TOPIC CREATE t tier=on", "+OK", "TIER TAKEOVER t", id, "TIER TAKEOVER "+id, "TOPIC_EXISTS", "TIER ATTACH "+id+" as=old", "attached")
		owner.Stop()
		bucket.Write(id+"/topic.json", []byte("{"))
		expect(t, b, "TIER LIST", "damaged", "TIER ATTACH "+id+" as=other", "damaged",
			"TIER TAKEOVER old force=true", `"state":"owned"`, "TIER LIST", `"name":"old"`)
		bucket.Remove(id + "/1/manifest")
		expect(t, b, "TIER ATTACH old as=other", "/1/manifest")
	})
}

func TestTieringNeedsPermissionsOnTheTopic(t *testing.T) {
	withHistory(t, func(t *testing.T, _ *membucket.Bucket, _ *testcluster.Cluster, owner *testcluster.Broker) {
		expect(t, owner, "USER ADD root password=x admin=true", "root")
		scenario.RequestLines(t, owner.Line(), "AUTH root x\nUSER ADD ops password=x\nACL ADD ops alter cluster\nACL ADD ops alter,create topic:t",
			"+OK…", "DATA…", "{…", "+OK…", "+OK…")
		ops := owner.Line()
		scenario.RequestLines(t, ops, "AUTH ops x\nTOPIC ALTER t local.time=0", "+OK…", "+OK…")
		for _, line := range []string{"TOPIC ALTER t tier=off accept_delete=true", "TIER ATTACH t as=other", "TIER TAKEOVER t discard_local=true"} {
			scenario.Request(t, ops, line, "-ERR NOT_ALLOWED…")
		}
		scenario.Request(t, ops, "TIER TAKEOVER t", "DATA …")
	})
}

func TestDenialsFollowTheSubjectsOfAnAttachedTopic(t *testing.T) {
	for name, row := range map[string]struct {
		subjects      string   // the subjects with which the owner creates its topic
		before, after []string // the owner's requests before and after the attachment
		isDenied      bool
	}{
		"other subjects":  {subjects: "news.*"},
		"present subject": {subjects: "wage.*", before: []string{"SEND wage.anna x"}, isDenied: true},
		"former subject":  {subjects: "wage.*", before: []string{"SEND wage.anna x", "TOPIC ALTER t subjects=news.*"}, isDenied: true},
		"added later":     {subjects: "news.*", after: []string{"TOPIC ALTER t subjects=news.*,wage.*", "SEND wage.anna x"}, isDenied: true},
		"renamed later": {subjects: "news.*", after: []string{
			`UPDATE {"name":"t","subjects":["news.*"],"subject_transform":{"src":"news.*","dest":"wage.{{wildcard(1)}}"}}`,
		}, isDenied: true},
		"added and dropped later": {
			subjects: "news.*", after: []string{"TOPIC ALTER t subjects=wage.*", "SEND wage.anna x", "TOPIC ALTER t subjects=news.*"}, isDenied: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				bucket := membucket.New()
				_, owner := start(t, bucket, 1)
				change := func(requests []string) {
					for _, request := range requests {
						if config, isUpdate := strings.CutPrefix(request, "UPDATE "); isUpdate {
							_, err := scenario.DialNATS(t, owner).Request("$JS.API.STREAM.UPDATE.t", []byte(config), time.Minute)
							scenario.Must(t, err)
							continue
						}
						expect(t, owner, request, "+OK")
					}
					<-time.After(3 * settleTime)
				}
				expect(t, owner, "TOPIC CREATE t subjects="+row.subjects+eager, "+OK", "SEND t x", "+OK")
				change(row.before)

				_, b := start(t, bucket, 1)
				expect(t, b, "USER ADD root password=x admin=true", "root")
				root := b.Line()
				scenario.RequestLines(t, root, "AUTH root x\nUSER ADD ann password=x\nACL ADD ann consume topic:>\nACL ADD ann consume topic:wage.> deny=true",
					"+OK…", "DATA…", "{…", "+OK…", "+OK…")
				scenario.RequestLines(t, root, "TIER ATTACH t as=old", "DATA…", "{…")
				change(row.after)
				want := "MSG old/0@0…"
				if row.isDenied {
					want = "-ERR NOT_ALLOWED…"
				}
				scenario.RequestLines(t, b.Line(), "AUTH ann x\nGET old/0@0 1", "+OK…", want)

				owner.Stop()
				scenario.RequestLines(t, root, "TIER TAKEOVER t force=true", "DATA…", "{…")
				scenario.RequestLines(t, b.Line(), "AUTH ann x\nGET old/0@0 1", "+OK…", want)
			})
		})
	}
}

func TestAttachedTopicServesNoRecordBeforeItKnowsItsSubject(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		_, owner := start(t, bucket, 1)
		expect(t, owner, "TOPIC CREATE t subjects=news.*"+eager, "+OK")
		upload(t, owner, "t/0", "a", "b")
		_, b := start(t, bucket, 1)
		expect(t, b, "TIER ATTACH t", "attached")
		key := onlyID(t, b) + "/topic.json"
		fail(bucket, errAway, func(call membucket.Call) bool { return call.Key == key })
		expect(t, owner, "TOPIC ALTER t subjects=wage.*", "+OK")
		upload(t, owner, "t/0", "c")
		<-time.After(2 * settleTime)
		wantValues(t, b, "t", 0, "a b")

		fail(bucket, errAway, func(membucket.Call) bool { return false })
		<-time.After(delay)
		wantValues(t, b, "t", 0, "a b c")
	})
}

func TestStreamOfAClusterContinuesOnALoneServer(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		c, owner := start(t, bucket, 3)
		config := jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, Description: "kept"}
		js, _ := scenario.CreateStream(t, owner, config)
		scenario.Publish(t, js, "s.a", "old")
		expect(t, owner, "TOPIC ALTER S min.insync=3"+eager, "+OK", "TIER ATTACH S as=twin", "NAME_COLLISION")
		<-time.After(settleTime)
		testcluster.Kill(c.Brokers...)
		_, b := start(t, bucket, 1)
		expect(t, b, "TIER TAKEOVER S force=true", "owned")
		js, s := scenario.CreateStream(t, b, config)
		scenario.Publish(t, js, "s.b", "new")
		scenario.WantFetch(t, scenario.CreateConsumer(t, s, jetstream.ConsumerConfig{Durable: "c"}), "s.a=old", "s.b=new")
	})
}

func TestOnlyOneOfTwoConcurrentTakeoversOwnsTheHistory(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, _ *testcluster.Broker) {
		c, _ := start(t, bucket, 2)
		var takeovers sync.WaitGroup
		var owners atomic.Int32
		for _, b := range c.Brokers {
			takeovers.Go(func() {
				if b.Query(fmt.Sprint("TIER TAKEOVER t force=true as=t", b.ID), new(any)) == nil {
					owners.Add(1)
				}
			})
		}
		takeovers.Wait()
		if n := owners.Load(); n != 1 {
			t.Errorf("%d owners", n)
		}
	})
}

func TestFormerOwnerTakesItsTopicBackWithAnOpenTransaction(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		c, first := start(t, bucket, 3)
		c.CreateTopic("t", "partitions=2"+eager)
		upload(t, first, "t/0", "a")
		txn := &kafkaconn.Transaction{ID: "open"}
		for _, step := range []func() kmsg.Request{
			func() kmsg.Request { return txn.Init(20 * time.Second) },
			func() kmsg.Request { return txn.AddPartition("t", 1) },
			func() kmsg.Request { return txn.Produce("t", 1, "aborted") },
		} {
			next := 0
			testcluster.Await(t, "a broker accepts the request", func() error {
				next++
				kafka := dialKafka(t, c.Brokers[next%len(c.Brokers)])
				kafka.Ask(&kmsg.FindCoordinatorRequest{Version: 1, CoordinatorKey: txn.ID, CoordinatorType: 1})
				response := kafka.Ask(step())
				err := kerr.ErrorForCode(kafkaconn.Code(response))
				if err == nil {
					txn.Follow(response)
				}
				return err
			})
		}
		_, second := start(t, bucket, 1)
		expect(t, second, "TIER TAKEOVER t force=true", "owned")
		upload(t, second, "t/0", "b")
		second.Stop()
		fail(bucket, errAway, func(c membucket.Call) bool { return c.Op == membucket.Put && strings.HasSuffix(c.Key, "/manifest") })
		expect(t, first, "TIER TAKEOVER t force=true", errAway.Error())
		<-time.After(30 * time.Second) // the transaction times out while the topic is read-only
		bucket.Intercept(nil)
		expect(t, first, "TIER TAKEOVER t force=true", "owned", "SEND t/0 c", "+OK", "SEND t/1 d", "+OK")
		scenario.AwaitAnswer(t, first, "TIER LIST", `"offsets":6`)
		wantValues(t, first, "t", 0, "a b c")
		wantValues(t, first, "t", 1, "d")
	})
}

func TestTakeoverContinuesALostLogAndKeepsTheOthers(t *testing.T) {
	withHistory(t, func(t *testing.T, _ *membucket.Bucket, _ *testcluster.Cluster, b *testcluster.Broker) {
		expect(t, b, "TOPIC ALTER t segment.time=1h", "+OK", "SEND t/1 local", "+OK")
		b.Stop()
		scenario.Must(t, b.Files().RemoveAll(b.Dir("t", 0)))
		b.Start()
		<-time.After(2 * time.Minute) // the pauses between attempts to open it grow
		expect(t, b, "SEND t/0 c", "STORAGE_UNAVAILABLE", "TIER TAKEOVER t", "owned", "SEND t/0 c", "+OK t/0@2")
		wantValues(t, b, "t", 0, "a b c")
		wantValues(t, b, "t", 1, "local")
	})
}

func TestTakeoverDiscardsAReplicaWhoseBrokerIsGone(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c, b := start(t, membucket.New(), 4)
		expect(t, b, "TOPIC CREATE t partitions=1 replicas=1"+eager, "+OK")
		upload(t, b, "t/0", "a", "b")
		gone := c.Broker(c.WaitInSync("t")[0].Leader)
		gone.Kill()
		b = c.Others(gone)[0]
		conn, err := b.Connect()
		scenario.Must(t, err)
		defer conn.Close()
		fmt.Fprint(conn, "TIER TAKEOVER t discard_local=true\n")
		<-time.After(90 * time.Second)
		expect(t, b, "SEND t/0 c", "+OK t/0@2")
		wantValues(t, b, "t", 0, "a b c")
	})
}

// withLocalRecord runs a test with a cluster whose topic t has one replica, and a record that is not uploaded.
func withLocalRecord(t *testing.T, test func(t *testing.T, bucket *membucket.Bucket, leader, other *testcluster.Broker)) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		c, b := start(t, bucket, 3)
		expect(t, b, "TOPIC CREATE t partitions=1 replicas=1 tier=on", "+OK", "SEND t/0 local", "+OK")
		<-time.After(settleTime)
		leader := c.Broker(c.WaitInSync("t")[0].Leader)
		other := c.Others(leader)[0]
		test(t, bucket, leader, other)
		bucket.Intercept(nil)
		<-time.After(time.Minute)
		wantValues(t, other, "t", 0, "local")
		expect(t, other, "SEND t/0 next", "+OK")
	})
}

// tryDiscarding requests a takeover of t with discard_local, and disconnects after a time.
func tryDiscarding(t *testing.T, b *testcluster.Broker, patience time.Duration) {
	client := b.HTTPClient()
	client.Timeout = patience
	if response, err := client.Post("http://"+b.HTTP+"/v1/tier/t/takeover?discard_local", "", nil); err == nil {
		response.Body.Close()
		if response.StatusCode != http.StatusServiceUnavailable {
			t.Error(response.Status)
		}
	}
}

func TestTakeoverDiscardsNothingWhileTheBucketFailsForALeader(t *testing.T) {
	for name, hangs := range map[string]bool{"error": false, "timeout": true} {
		t.Run(name, func(t *testing.T) {
			withLocalRecord(t, func(t *testing.T, bucket *membucket.Bucket, leader, other *testcluster.Broker) {
				bucket.Intercept(func(ctx context.Context, call membucket.Call, apply func() error) error {
					if call.Broker != leader.ID {
						return apply()
					}
					if hangs {
						<-ctx.Done()
					}
					return errAway
				})
				tryDiscarding(t, other, 2*time.Minute)
			})
		})
	}
}

func TestCancelledTakeoverDiscardsNothing(t *testing.T) {
	withLocalRecord(t, func(t *testing.T, _ *membucket.Bucket, leader, other *testcluster.Broker) {
		leader.Kill()
		tryDiscarding(t, other, 5*time.Second)
		<-time.After(5 * time.Second)
		leader.Start()
	})
}

func TestStreamThatIsTakenOverUnderAnotherNameCanBeCreatedAgain(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		bucket := membucket.New()
		_, owner := start(t, bucket, 1)
		config := jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, Description: "kept"}
		scenario.CreateStream(t, owner, config)
		expect(t, owner, "TOPIC ALTER S"+eager, "+OK")
		<-time.After(settleTime)
		owner.Kill()
		_, b := start(t, bucket, 1)
		config.Name = "R"
		for _, request := range []string{"TIER ATTACH S as=R", "TIER TAKEOVER S as=R force=true"} {
			expect(t, b, request, `"state"`)
			_, s := scenario.CreateStream(t, b, config)
			if got := s.CachedInfo().Config; got.Name != "R" || got.Description != "kept" {
				t.Errorf("after %s: %+v", request, got)
			}
		}
	})
}

func TestAttachIgnoresThePartitionsOfAFailedGrowth(t *testing.T) {
	withHistory(t, func(t *testing.T, bucket *membucket.Bucket, _ *testcluster.Cluster, owner *testcluster.Broker) {
		bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			if strings.HasSuffix(call.Key, "/5/manifest") {
				<-time.After(100 * time.Millisecond) // the other manifests are created
				return errAway
			}
			return apply()
		})
		expect(t, owner, "TOPIC ALTER t partitions=6 accept_reorder=true", errAway.Error())
		fail(bucket, errAway, func(c membucket.Call) bool { return c.Op == membucket.Put && strings.HasSuffix(c.Key, ".json") })
		_, b := start(t, bucket, 1)
		expect(t, b, "TIER ATTACH t", `"partitions":2`)
		expect(t, owner, "TOPIC ALTER t partitions=4 accept_reorder=true", "+OK")
		upload(t, owner, "t/2", "c")
		owner.Kill()
		bucket.Intercept(nil)
		expect(t, b, "TIER TAKEOVER t force=true", `"partitions":4`, "TOPIC ALTER t partitions=6 accept_reorder=true", "+OK")
	})
}
