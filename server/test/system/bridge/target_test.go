package bridge

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	natsbridge "github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func (h *house) command(c *trunkline.Client, requests ...string) {
	h.t.Helper()
	for _, request := range requests {
		_, err := c.Command(h.t.Context(), request, nil)
		if err != nil {
			h.t.Fatalf("%s: %v", request, err)
		}
	}
}

// runSecured starts a Trunkline server with users and without bridges. It returns two clients of an administrator.
func (h *house) runSecured(t *testing.T) (*trunkline.Client, jetstream.JetStream) {
	t.Helper()
	h.trunkline = harness.Start(t)
	h.trunkline.Dial().Ask("USER ADD root admin=true password=x")
	h.trunkline.Client = "nats://root:x@" + h.trunkline.Client
	nc, err := nats.Connect(h.trunkline.Client, nats.Timeout(harness.Patience))
	scenario.Must(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	scenario.Must(t, err)
	root := h.dial()
	h.command(root, "USER ADD u password=x", "ACL ADD u produce,consume topic:t", "ACL ADD u describe cluster")
	return root, js
}

// importAs runs an import with a login at the server of runSecured.
func (h *house) importAs(t *testing.T, user string, in bridge.Import) *natsbridge.Bridge {
	t.Helper()
	config := bridge.Config{Name: "alone", NATS: h.nats.URL, Server: strings.Replace(h.trunkline.Client, "root", user, 1), Import: []bridge.Import{in}}
	b, err := natsbridge.Start(natsbridge.Options{Config: config, Logger: slog.New(slog.DiscardHandler)})
	scenario.Must(t, err)
	t.Cleanup(func() { _ = b.Close() })
	return b
}

func wantWaiting(t *testing.T, b *natsbridge.Bridge, text string) {
	t.Helper()
	harness.Eventually(t, "the import waits for "+text, func() bool { return strings.Contains(b.Status().Error, text) })
}

func TestImportGivesValuesTheSubjectsOfTheirBucket(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "")
	h.stream("KV_old", "$KV.old.>")
	h.stream("S", "in.*")
	h.publish("$KV.old.a.b", 0, 1)
	h.publish("in.c", 0, 1)
	root, js := h.runSecured(t)
	bucket, err := js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "new"})
	scenario.Must(t, err)
	wantWaiting(t, h.importAs(t, "root", bridge.Import{Stream: "S", To: "KV_new"}), "give the import a key")
	h.importAs(t, "root", bridge.Import{Stream: "KV_old", To: "KV_new"})
	h.importAs(t, "root", bridge.Import{Stream: "S", Subject: "in.*", To: "KV_new", Key: "$KV.new.{1}"})
	h.read(root, "KV_new", 2)
	for _, key := range []string{"a.b", "c"} {
		_, err = bucket.Get(t.Context(), key)
		scenario.Must(t, err)
	}
}

func TestImportShowsThatItsTopicIsFull(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "")
	_, err := h.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"in"}, Retention: jetstream.WorkQueuePolicy})
	scenario.Must(t, err)
	h.publish("in", 0, 300)
	_, js := h.runSecured(t)
	_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "t", Subjects: []string{"in"}, MaxMsgs: 1, Discard: jetstream.DiscardNew})
	scenario.Must(t, err)
	b := h.importAs(t, "root", bridge.Import{Stream: "S", To: "t"})
	harness.Eventually(t, "the import has resumed", func() bool { return b.Status().Flows[0].Restarts > 1 })
	wantWaiting(t, b, "produce to t/0")
}

func TestImportKeepsOnlySubjectsThatItsUserMayPublishTo(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "")
	h.stream("S", "in.*")
	h.publish("in.allowed", 0, 1)
	h.publish("in.denied", 1, 2)
	root, js := h.runSecured(t)
	config := jetstream.StreamConfig{Name: "t", Subjects: []string{"own"}}
	s, err := js.CreateStream(t.Context(), config)
	scenario.Must(t, err)
	h.command(root, "ACL ADD u produce topic:own", "ACL ADD u produce topic:in.allowed")
	b := h.importAs(t, "u", bridge.Import{Stream: "S", To: "t"})
	h.wantNumbers(root, "t", 0, 2)
	all := fetch(t, s, 2)
	if got := []string{all[0].Subject(), all[1].Subject()}; !slices.Equal(got, []string{"in.allowed", "t"}) {
		t.Errorf("the subjects are %q", got)
	}
	config.MaxMsgsPerSubject = 1
	_, err = js.UpdateStream(t.Context(), config)
	scenario.Must(t, err)
	h.publish("in.denied", 2, 3)
	wantWaiting(t, b, "in.denied")
}

func TestImportRepeatsNoRemovedMessageAsAnotherUser(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct{ subject, topic string }{"records": {"in.t", "t"}, "dead letters": {"in.__t", "bridge.alone.failed"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := prepare(t, "", "")
			s := h.stream("S", "in.*")
			root, _ := h.runSecured(t)
			h.command(root, "ACL ADD u produce,consume topic:bridge.alone.failed")
			for i, user := range []string{"root", "root", "u", "root"} {
				next := 3*i + 3
				h.publish(row.subject, next-3, next)
				b := h.importAs(t, user, bridge.Import{Stream: "S", Subject: "in.*", To: "{1}", Consumer: "c"})
				h.wantNumbers(root, row.topic, next-3, next)
				scenario.Must(t, b.Close())
				scenario.Must(t, s.DeleteConsumer(t.Context(), "c")) // with its acknowledgements
				scenario.Must(t, s.DeleteMsg(t.Context(), uint64(next)))
				h.command(root, fmt.Sprintf("TOPIC TRIM %s/0@%d", row.topic, next))
			}
		})
	}
}
