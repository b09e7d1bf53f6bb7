package bridge

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// cli runs a command of the program trunkline, and returns its output.
func (h *house) cli(t *testing.T, args string) string {
	t.Helper()
	out, _ := harness.NewConsole(t, h.trunkline.Client).Run(t, "trunkline "+args)
	return out
}

// wantEachOnce checks that the first n records of a topic with several partitions have the numbers [0, n).
func (h *house) wantEachOnce(c *trunkline.Client, topic string, n int) {
	h.t.Helper()
	all := h.read(c, topic, n)
	for i := range n {
		if !slices.ContainsFunc(all, func(r trunkline.Record) bool { return string(r.Value) == strconv.Itoa(i) }) {
			h.t.Fatalf("topic %s lacks message %d", topic, i)
		}
	}
}

func TestImportCompletesOnlyTheRestoredTopic(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", `import: [{stream: S, subject: "in.*", to: "{1}"}]`)
	h.stream("S", "in.*")
	c := h.run()
	_, err := c.Command(t.Context(), "TOPIC CREATE a partitions=3 partitioner=roundrobin", nil)
	scenario.Must(t, err)
	publish := func(from, to int) {
		h.publish("in.a", from, to)
		h.publish("in.b", from, to)
		h.wantEachOnce(c, "a", to)
		h.wantNumbers(c, "b", 0, to)
	}
	publish(0, 10)
	scenario.Must(t, c.AlterTopic(t.Context(), "a", map[string]string{"partitions": "5"}))
	publish(10, 12)
	dir := filepath.Join(t.TempDir(), "backup")
	h.cli(t, "backup "+dir)
	publish(12, 30)
	scenario.Must(t, c.DeleteTopic(t.Context(), "a"))
	h.cli(t, "restore --topic a "+dir)
	h.wantEachOnce(c, "a", 30)
	publish(30, 40)
	if f := h.flow(c); f.Dropped != 0 {
		t.Errorf("%+v", f)
	}
}

func TestImportReportsMissingWorkQueueJobsAfterRestore(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", `import: [{stream: S, subject: "in.*", to: "{1}"}]`)
	config := jetstream.StreamConfig{Name: "S", Subjects: []string{"in.*"}, Retention: jetstream.WorkQueuePolicy}
	s, err := h.js.CreateStream(t.Context(), config)
	scenario.Must(t, err)
	h.publish("in.t", 0, 3)
	h.read(h.run(), "t", 3)
	dir := filepath.Join(t.TempDir(), "backup")
	h.cli(t, "backup "+dir)
	h.publish("in.t", 100, 102)
	harness.Eventually(t, "the stream is empty", func() bool { return scenario.StreamState(t, s).Msgs == 0 })
	h.trunkline.Term()
	c := h.run()
	h.cli(t, "restore "+dir)
	h.publish("in.t", 3, 5)
	h.wantNumbers(c, "t", 0, 5)
	if out := h.cli(t, "doctor --http -"); !strings.Contains(out, "up to 2 of the messages 4 to 5") {
		t.Errorf("doctor prints\n%s", out)
	}
}

func TestImportOfAWorkQueueContinuesAtAStandbyThatHasOnlyKeptCopies(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", `import: [{stream: S, subject: "in.*", to: "{1}"}]`)
	_, err := h.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"in.*"}, Retention: jetstream.WorkQueuePolicy})
	scenario.Must(t, err)
	h.publish("in.deleted", 0, 3)
	c := h.run()
	h.read(c, "deleted", 3)
	primary := h.trunkline
	config, err := os.ReadFile(h.file)
	scenario.Must(t, err)
	config = fmt.Appendf(config, "mirrors: [{name: primary, trunkline: %q}]\n", primary.Client)
	scenario.Must(t, os.WriteFile(h.file, config, 0o600))
	standby := h.run()
	awaitCopy := func(what string, has func(trunkline.MirrorTopic) bool) {
		harness.Eventually(t, "the copy is "+what, func() bool {
			m, err := standby.MirrorInfo(t.Context(), "primary")
			return err == nil && slices.ContainsFunc(m.Topics, has)
		})
	}
	awaitCopy("synced", func(copied trunkline.MirrorTopic) bool { return copied.State == "synced" })
	scenario.Must(t, c.DeleteTopic(t.Context(), "deleted"))
	awaitCopy("kept", func(copied trunkline.MirrorTopic) bool { return copied.IsKept })
	primary.Term()
	h.cli(t, "mirror promote primary --force")
	h.publish("in.t", 0, 2)
	h.wantNumbers(standby, "t", 0, 2)
}

func TestImportCopiesSequencesThatARestoredStreamUsesAgain(t *testing.T) {
	t.Parallel()
	t.Run("without the records", func(t *testing.T) { testRestoredStream(t, true, false) })
	t.Run("without the message at the position", func(t *testing.T) { testRestoredStream(t, false, true) })
	t.Run("without both", func(t *testing.T) { testRestoredStream(t, true, true) })
}

func testRestoredStream(t *testing.T, trimmed, deleted bool) {
	t.Parallel()
	h := prepare(t, "", "import: [{stream: S, to: t}]")
	s := h.stream("S", "in")
	empty := testcluster.Backup(t, h.nats.Dir())
	h.publish("in", 0, 3)
	h.read(h.run(), "t", 3)
	first := 0
	if trimmed {
		first = 3
		_, err := h.dial().Command(t.Context(), "TOPIC TRIM t/0@3", nil)
		scenario.Must(t, err)
	}
	h.trunkline.Term()
	h.nats.Kill()
	testcluster.Restore(t, h.nats.Dir(), empty)
	h.nats.Restart()
	harness.Eventually(t, "NATS is back", func() bool {
		_, err := s.Info(t.Context())
		return err == nil
	})
	h.publish("in", 3, 5)
	if deleted {
		h.publish("in", -1, 0)
		scenario.Must(t, s.DeleteMsg(t.Context(), 3))
	}
	h.publish("in", 5, 10)
	h.trunkline.Restart()
	h.wantNumbers(h.dial(), "t", first, 10)
}

func TestImportRepeatsNoTrimmedMessageOfARestoredStream(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "import: [{subject: unused, to: other}]")
	h.command(h.run(), "TOPIC CREATE t partitions=3") // two stay without a position
	h.trunkline.Term()
	h.configure("import: [{stream: S, to: t, key: k}]")
	s := h.stream("S", "in.*")
	h.publish("in.a", 0, 2)
	h.publish("in.b", 2, 3)
	saved := testcluster.Backup(t, h.nats.Dir())
	h.publish("in.c", 3, 5)
	h.trunkline.Restart()
	used := h.read(h.dial(), "t", 5)[0].Partition
	h.command(h.dial(), "TOPIC TRIM t/"+strconv.Itoa(int(used))+"@5")
	h.trunkline.Term()
	h.nats.Kill()
	testcluster.Restore(t, h.nats.Dir(), saved)
	h.nats.Restart()
	harness.Eventually(t, "NATS is back", func() bool {
		_, err := s.Info(t.Context())
		return err == nil
	})
	h.publish("in.c", 5, 8)
	h.trunkline.Restart()
	h.wantNumbers(h.dial(), "t", 5, 8)
}

func TestImportFollowsAJumpOfTheSequenceWithACalledPartitioner(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", `import: [{stream: S, subject: "in.*.*", to: "{1}"}]`)
	s, err := h.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"in.>"}})
	scenario.Must(t, err)
	c := h.run()
	_, err = c.Command(t.Context(), "TOPIC CREATE t partitions=3 partitioner=jump", nil)
	scenario.Must(t, err)
	publish := func(from, to int) {
		for i := from; i < to; i++ {
			h.publish("in.t."+strconv.Itoa(i), i, i+1)
		}
		h.wantEachOnce(c, "t", to)
	}
	publish(0, 10)
	scenario.Must(t, s.Purge(t.Context(), jetstream.WithPurgeSequence(1<<30+5)))
	publish(10, 20)
	h.trunkline.Term()
	for name := range s.ConsumerNames(t.Context()).Name() {
		scenario.Must(t, s.DeleteConsumer(t.Context(), name))
	}
	h.trunkline.Restart()
	c = h.dial()
	publish(20, 30)
	if last := scenario.StreamState(t, s).LastSeq; last < 1<<30 {
		t.Errorf("the stream ends at %d", last)
	}
}

func TestImportStoresADeadLetterOnceAfterLostAcknowledgements(t *testing.T) {
	t.Parallel()
	h := prepare(t, denying(`publish: {deny: "$JS.ACK.>"}`), login+`import: [{stream: S, subject: "in.*", to: "{1}"}]`)
	h.stream("S", "in.*")
	h.publish("in.__t", 0, 2)
	c := h.run()
	harness.Eventually(t, "the import has resumed", func() bool { return h.flow(c).Restarts > 1 })
	h.wantNumbers(c, deadLetters, 0, 2)
	info, err := c.TopicInfo(t.Context(), deadLetters)
	scenario.Must(t, err)
	stored, err := c.Command(t.Context(), "BACKUP READ "+info.ID+" 0 1", nil)
	scenario.Must(t, err)
	_, err = c.Command(t.Context(), "PRODUCE "+deadLetters+"/0", stored)
	if end := info.Partitions[0].End; end != 2 || !errors.Is(err, errcode.Of(errcode.ProducerFenced)) {
		t.Errorf("there are %d letters, and a delayed one gets %v", end, err)
	}
	h.command(c, "TOPIC TRIM "+deadLetters+"/0@2")
	givenUp := h.flow(c).GivenUp
	before := h.flow(c).Restarts
	harness.Eventually(t, "the import has resumed again", func() bool { return h.flow(c).Restarts > before+1 })
	if f := h.flow(c); f.GivenUp != givenUp {
		t.Errorf("after the trim: %+v", f)
	}
}

func TestRestoreRepeatsNoDeadLetterFromBeforeTheBackup(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", `import: [{stream: S, subject: "in.*", to: "{1}"}]`)
	h.stream("S", "in.*")
	c := h.run()
	h.command(c, "TOPIC CREATE t message.bytes=4KiB")
	publish := func(bytes, sequence int) {
		_, err := h.js.Publish(t.Context(), "in.t", make([]byte, bytes))
		scenario.Must(t, err)
		h.publish("in.other", sequence, sequence+1)
		h.wantNumbers(c, "other", 0, sequence+1)
	}
	publish(5000, 0)
	h.command(c, "TOPIC TRIM "+deadLetters+"/0@1")
	dir := filepath.Join(t.TempDir(), "backup")
	h.cli(t, "backup "+dir)
	h.command(c, "TOPIC ALTER t message.bytes=8KiB")
	publish(6000, 1)
	publish(9000, 2)
	scenario.Must(t, c.DeleteTopic(t.Context(), "t"))
	h.cli(t, "restore --topic t "+dir)
	h.publish("in.t", 0, 1)
	h.wantNumbers(c, "t", 0, 1)
	var sizes []int
	for _, r := range h.read(c, deadLetters, 2) {
		sizes = append(sizes, len(r.Value))
	}
	slices.Sort(sizes)
	if !slices.Equal(sizes, []int{6000, 9000}) {
		t.Errorf("the letters have %v bytes", sizes)
	}
}

func TestBridgesContinueAfterATakeover(t *testing.T) {
	t.Parallel()
	const flows = "import: [{stream: S, to: t}]\nexport: [{topic: t, subject: out, jetstream: true}]"
	h := prepare(t, "", flows)
	h.stream("S", "in")
	out := h.stream("OUT", "out")
	env := []string{"TRUNKLINE_TIER_URL=file://" + t.TempDir(), "TRUNKLINE_TOPICS_DEFAULTS_TIER=on"}
	h.trunkline = harness.StartIn(t, env, "-c", h.file)
	h.publish("in", 0, 3)
	h.wantNumbers(h.dial(), "t", 0, 3)
	t.Log(h.cli(t, "tier release t"))
	h.trunkline.Term()
	h.publish("in", 3, 5)

	h.configure("import: [{subject: unused, to: unused}]")
	h.trunkline = harness.StartIn(t, env, "-c", h.file)
	t.Log(h.cli(t, "tier takeover t --force"))
	h.trunkline.Term()
	h.configure(flows)
	h.trunkline.Restart()
	c := h.dial()
	h.wantNumbers(c, "t", 0, 5)
	store(t, c, "t", keyed("k", "own"))
	wantStream(t, out, "own")
}
