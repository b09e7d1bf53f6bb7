package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestCopyKeepsSequencesAndRefusesChangesUntilPromotion(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	server, from := startSource(t)
	gaps := from.create(jetstream.StreamConfig{Name: "GAPS"}, "a b c d e f g")
	scenario.Must(t, errors.Join(gaps.Purge(ctx, jetstream.WithPurgeSequence(3)), gaps.DeleteMsg(ctx, 5), gaps.DeleteMsg(ctx, 7)))
	plain := from.create(jetstream.StreamConfig{Name: "PLAIN", Duplicates: time.Hour}, "a b c")
	from.put("PLAIN", "d", jetstream.WithMsgID("once"), jetstream.WithExpectLastSequence(3))
	scenario.Must(t, errorOf(from.PublishMsg(ctx, &nats.Msg{Subject: "PLAIN.x.y", Header: nats.Header{"Twice": {"1", "2"}, "lower": {""}}})))
	purged := from.create(jetstream.StreamConfig{Name: "PURGED", Storage: jetstream.MemoryStorage}, "a b")
	from.create(jetstream.StreamConfig{Name: "EMPTY"}, "")
	from.create(jetstream.StreamConfig{Name: "LATE", FirstSeq: 1_000_000}, "a")
	from.create(jetstream.StreamConfig{Name: "SEALED"}, "a b")
	from.create(jetstream.StreamConfig{Name: "SEALED", Sealed: true}, "")
	from.create(jetstream.StreamConfig{Name: "OUT", Duplicates: time.Hour}, "")
	to := startTarget(t, fmt.Sprintf(`mirrors: [{name: old, nats: %q, topics: [GAPS, "P*", EMPTY, LATE, SEALED]}]
bridges: [{name: back, nats: %[1]q, export: [{topic: GAPS, subject: OUT.a, jetstream: true}]}]`, server.URL))
	to.awaitSynced()
	to.awaitSame(from, "GAPS", "PLAIN", "PURGED", "EMPTY", "LATE", "SEALED")
	to.awaitTopic("LATE", answer.MirrorSynced, "first_seq")

	copied := to.stream("PLAIN")
	changed := copied.CachedInfo().Config
	changed.MaxMsgs = 1
	for what, err := range map[string]error{
		"publish": errorOf(to.Publish(ctx, "PLAIN.a", nil)), "update": errorOf(to.UpdateStream(ctx, changed)),
		"purge": copied.Purge(ctx), "filtered purge": to.stream("GAPS").Purge(ctx, jetstream.WithPurgeSubject("GAPS.d")),
		"delete": copied.DeleteMsg(ctx, 2), "delete in an exact stream": to.stream("GAPS").DeleteMsg(ctx, 4),
	} {
		if err == nil || !strings.Contains(err.Error(), "read-only") {
			t.Errorf("%s returns %v", what, err)
		}
	}

	scenario.Must(t, errors.Join(plain.DeleteMsg(ctx, 2), gaps.DeleteMsg(ctx, 4), purged.Purge(ctx)))
	to.awaitSame(from, "GAPS", "PLAIN", "PURGED")
	expect(t, "exported before the promotion", from.stream("OUT").CachedInfo().State.Msgs, 0)
	to.promote()
	to.awaitSame(from, "GAPS", "PLAIN", "PURGED", "SEALED")
	expect(t, "the retry", *to.put("PLAIN", "d", jetstream.WithMsgID("once")), jetstream.PubAck{Stream: "PLAIN", Sequence: 4, Duplicate: true})
	for name, want := range map[string]uint64{"GAPS": 8, "PLAIN": 6, "PURGED": 3, "EMPTY": 1, "LATE": 1_000_001} {
		expect(t, "the next sequence of "+name, to.put(name, "z", jetstream.WithExpectLastSequence(want-1)).Sequence, want)
	}
	expect(t, "the sealed stream refuses a message", errorOf(to.Publish(ctx, "SEALED.a", nil)) != nil, true)
	from.awaitCount("OUT", 3)
}

func TestStoresKeepRevisionsAndObjects(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	server, from := startSource(t)
	config := jetstream.KeyValueConfig{Bucket: "keys", History: 2, LimitMarkerTTL: time.Second}
	keys, err := from.CreateKeyValue(ctx, config)
	scenario.Must(t, err)
	for _, key := range strings.Fields("first a a a deleted purged purged") {
		scenario.Must(t, errorOf(keys.PutString(ctx, key, key)))
	}
	files, err := from.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "files"})
	scenario.Must(t, err)
	large := bytes.Repeat([]byte("0123456789"), 300_000)
	scenario.Must(t, errors.Join(errorOf(files.PutBytes(ctx, "large", large)), errorOf(files.PutString(ctx, "deleted", "x"))))
	to := startTarget(t, mirrorConfig(server.URL))
	scenario.Must(t, errorOf(keys.Create(ctx, "expiring", nil, jetstream.KeyTTL(2*time.Second))))
	to.awaitSynced()
	revision, err := keys.PutString(ctx, "a", "last")
	scenario.Must(t, errors.Join(err, keys.Delete(ctx, "deleted"), keys.Purge(ctx, "purged"), files.Delete(ctx, "deleted")))
	harness.Eventually(t, "the expired key has a marker", func() bool { return from.stream("KV_keys").CachedInfo().State.LastSeq == 12 })
	from.awaitCount("KV_keys", 6) // the marker expires too
	to.promote()
	to.awaitSame(from, "KV_keys", "OBJ_files")

	keys, err = to.CreateKeyValue(ctx, config)
	scenario.Must(t, err)
	revision, err = keys.Update(ctx, "a", nil, revision)
	scenario.Must(t, err)
	expect(t, "the next revision", revision, 13)
	history, err := keys.History(ctx, "a")
	scenario.Must(t, err)
	expect(t, "the length of the history", len(history), 2)
	names, err := keys.Keys(ctx)
	scenario.Must(t, err)
	expect(t, "the keys", fmt.Sprint(names), "[a first]")
	files, err = to.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "files"})
	scenario.Must(t, err)
	got, err := files.GetBytes(ctx, "large")
	scenario.Must(t, err)
	expect(t, "the object is the same", bytes.Equal(got, large), true)
}

func TestLimitsApplyAfterPromotionAndCountFromOriginalTime(t *testing.T) {
	t.Parallel()
	const age = 5 * time.Second
	server, from := startSource(t)
	from.create(jetstream.StreamConfig{Name: "AGE", MaxAge: age}, "")
	from.create(jetstream.StreamConfig{Name: "TTL", AllowMsgTTL: true}, "a")
	from.create(jetstream.StreamConfig{Name: "FULL", MaxMsgs: 2}, "a b c")
	to := startTarget(t, mirrorConfig(server.URL))
	to.awaitSynced()
	from.put("AGE", "a")
	from.put("TTL", "b", jetstream.WithMsgTTL(age))
	to.awaitSynced()
	server.Kill()
	count := func() uint64 {
		return to.stream("AGE").CachedInfo().State.Msgs + to.stream("TTL").CachedInfo().State.Msgs
	}
	copied := count()

	to.create(jetstream.StreamConfig{Name: "CLOCK", MaxAge: age}, "a")
	to.awaitCount("CLOCK", 0)
	expect(t, "the messages after their age", count(), copied)
	to.put("CLOCK", "b")
	to.promote("force=true")
	to.awaitCount("AGE", 0)
	to.awaitCount("TTL", 1)
	expect(t, "messages that are as old as the promotion", to.stream("CLOCK").CachedInfo().State.Msgs, 1)
	to.put("FULL", "d")
	to.awaitCount("FULL", 2)
}

func TestCopyFollowsMoreDeletionsThanItCanList(t *testing.T) {
	t.Parallel()
	const count = 101_000
	server, from := startSource(t)
	s := from.create(jetstream.StreamConfig{Name: "MANY"}, "a b")
	for i := range count {
		scenario.Must(t, from.Conn().Publish("MANY.x", make([]byte, 100)))
		if i%5000 == 0 {
			from.put("MANY", "c") // waits for the stream, which drops messages if its queue is full
		}
	}
	from.put("MANY", "d")
	to := startTarget(t, mirrorConfig(server.URL))
	begin := time.Now()
	for copied := int64(0); copied < count; { // only a copy that stops is a failure, however slow the machine is
		copied = to.await("the copy grows", func(m answer.Mirror) bool { return m.Copied > copied }).Copied
	}
	to.awaitCount("MANY", from.stream("MANY").CachedInfo().State.Msgs)
	t.Logf("%.0f messages per second", count/time.Since(begin).Seconds())
	scenario.Must(t, s.Purge(t.Context(), jetstream.WithPurgeSubject("MANY.x")))
	to.awaitCount("MANY", from.stream("MANY").CachedInfo().State.Msgs)
	scenario.Must(t, s.DeleteMsg(t.Context(), 2))
	to.promote()
	to.awaitSame(from, "MANY")
}
