package bridge

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// trimAll removes the records of the topic t, and returns how many it has ever stored.
func (h *house) trimAll(t *testing.T, c *trunkline.Client) (stored int) {
	t.Helper()
	info, err := c.TopicInfo(t.Context(), "t")
	scenario.Must(t, err)
	for _, p := range info.Partitions {
		if p.End > p.Start {
			h.command(c, fmt.Sprintf("TOPIC TRIM t/%d@%d", p.Partition, p.End))
		}
		stored += int(p.End)
	}
	return stored
}

// importAll imports the stream S into the topic t, and then discards the acknowledgements. It returns the number of
// dead letters.
func (h *house) importAll(t *testing.T, s jetstream.Stream, key string) int {
	t.Helper()
	return h.importAllAs(t, "root", s, key)
}

func (h *house) importAllAs(t *testing.T, user string, s jetstream.Stream, key string) int {
	t.Helper()
	last := scenario.StreamState(t, s).LastSeq
	b := h.importAs(t, user, bridge.Import{Stream: "S", To: "t", Key: key, Consumer: "c"})
	harness.Eventually(t, "all messages are acknowledged", func() bool {
		c, err := s.Consumer(t.Context(), "c")
		return err == nil && c.CachedInfo().AckFloor.Stream == last
	})
	letters := b.Status().Flows[0].GivenUp
	scenario.Must(t, b.Close())
	scenario.Must(t, s.DeleteConsumer(t.Context(), "c"))
	return int(letters)
}

func TestImportStoresEachMessageOnceAfterAChangeOfPlacement(t *testing.T) {
	t.Parallel()
	const key, grow = "a {subject}", "TOPIC ALTER t partitions=5 accept_reorder=true"
	for _, row := range []struct {
		name, partitioner, key string
		requests               []string
		kept, transaction      bool
		stored, letters        int
	}{
		{name: "partitions", partitioner: "murmur2", key: key, requests: []string{grow}, stored: 6},
		{name: "key", partitioner: "murmur2", stored: 6},
		{name: "key with a called partitioner", partitioner: "jump", stored: 6},
		{name: "called partitioner", partitioner: "jump", key: key, requests: []string{grow}, stored: 5, letters: 4},
		{name: "called partitioner with all records", partitioner: "jump", key: key, requests: []string{grow}, kept: true, stored: 6},
		{name: "markers are no removed records", partitioner: "jump", key: key, requests: []string{grow}, kept: true, transaction: true, stored: 8},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			h := prepare(t, "", "")
			s := h.stream("S", "in.*")
			c, _ := h.runSecured(t)
			h.command(c, "TOPIC CREATE t partitions=3 partitioner="+row.partitioner)
			h.publish(subjectOfAnotherPartition(t, c), 0, 1)
			h.publish("in.0", 1, 4)
			_, err := s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c", FilterSubject: "in.0"}) // as if the first write had failed
			scenario.Must(t, err)
			h.importAll(t, s, key)
			if !row.kept {
				h.trimAll(t, c)
			}
			if row.transaction { // its record and its marker count as stored
				scenario.Must(t, c.Transact(t.Context(), func(tx *trunkline.Tx) error {
					return tx.Publish("t/0", &trunkline.Message{Value: []byte("x")})
				}))
			}
			h.command(c, row.requests...)
			letters := h.importAll(t, s, row.key)
			h.publish("in.0", 4, 6)
			letters += h.importAll(t, s, row.key)
			hasNewKey := func(r trunkline.Record) bool { return string(r.Key) == "in.0" }
			if row.key == "" && !slices.ContainsFunc(h.read(c, "t", 3), hasNewKey) {
				t.Error("no record has the new key")
			}
			h.trimAll(t, c)
			if !row.kept {
				letters += h.importAll(t, s, row.key)
			}
			stored := h.trimAll(t, c)
			if stored != row.stored || letters != row.letters {
				t.Errorf("there were %d records and %d dead letters, want %d and %d", stored, letters, row.stored, row.letters)
			}
		})
	}
}

func TestImportRepeatsNoTrimmedMessageWithAnotherUserAndKey(t *testing.T) {
	t.Parallel()
	for partitions, wantLetters := range map[int]int{1: 0, 3: 4} {
		t.Run(strconv.Itoa(partitions), func(t *testing.T) {
			h := prepare(t, "", "")
			s := h.stream("S", "in")
			c, _ := h.runSecured(t)
			h.command(c, fmt.Sprint("TOPIC CREATE t partitions=", partitions), "USER ADD next password=x",
				"ACL ADD next produce,consume,create,alter topic:>", "ACL ADD next describe cluster")
			h.publish("in", 0, 4)
			h.importAll(t, s, "a {subject}")
			h.trimAll(t, c)
			h.publish("in", 4, 6)
			letters := h.importAllAs(t, "next", s, "")
			if stored := h.trimAll(t, c); stored != 6 || letters != wantLetters {
				t.Errorf("there were %d records and %d dead letters, want 6 and %d", stored, letters, wantLetters)
			}
		})
	}
}

// subjectOfAnotherPartition returns a subject that the key "a {subject}" separates from in.0.
func subjectOfAnotherPartition(t *testing.T, c *trunkline.Client) string {
	t.Helper()
	var keys []byte
	for i := range 10 {
		keys = fmt.Appendf(keys, "6:a in.%d", i)
	}
	answer, err := c.Command(t.Context(), "LOCATE t", keys)
	scenario.Must(t, err)
	var found struct{ Partitions []int }
	scenario.Must(t, json.Unmarshal(answer, &found))
	return "in." + strconv.Itoa(slices.IndexFunc(found.Partitions, func(id int) bool { return id != found.Partitions[0] }))
}

func TestImportFollowsARestoredStreamWithManyPartitions(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "")
	s := h.stream("S", "in")
	c, _ := h.runSecured(t)
	h.command(c, "TOPIC CREATE t partitions=200 partitioner=roundrobin") // their positions exceed a control line
	h.publish("in", 0, 1000)
	saved := testcluster.Backup(t, h.nats.Dir())
	h.publish("in", 1000, 1002)
	h.importAll(t, s, "")
	h.nats.Kill()
	testcluster.Restore(t, h.nats.Dir(), saved)
	h.nats.Restart()
	harness.Eventually(t, "NATS is back", func() bool {
		_, err := s.Info(t.Context())
		return err == nil
	})
	h.publish("in", 1002, 1005)
	h.importAll(t, s, "")
	h.wantEachOnce(c, "t", 1005)
}
