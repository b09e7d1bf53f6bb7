package replication

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

func batchAt(base record.Offset, epoch record.Epoch) []byte {
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Value: []byte("a")})
	b.Append(&record.Record{Value: []byte("b")})
	return b.Finish(base, epoch)
}

func TestFirstRunChecksTheLeadersBatches(t *testing.T) {
	damaged := batchAt(10, 1)
	damaged[len(damaged)-2]++
	for _, test := range []struct {
		name    string
		batches []byte
		next    record.Offset
		err     string
	}{
		{"none", nil, 10, ""},
		{"ends with the epoch", slices.Concat(batchAt(10, 1), batchAt(12, 1), batchAt(14, 2)), 14, ""},
		{"gap", slices.Concat(batchAt(10, 1), batchAt(13, 1)), 0, "continues at offset 13"},
		{"begins earlier", batchAt(9, 1), 0, "inside a batch"},
		{"checksum", damaged, 0, "damaged"},
		{"cut off", batchAt(10, 1)[:70], 0, "damaged"},
	} {
		g, err := firstRun(test.batches, 10)
		if test.err == "" && (err != nil || g.Next != test.next) || !strings.Contains(fmt.Sprint(err), test.err) {
			t.Errorf("%s: ends at %d, %v", test.name, g.Next, err)
		}
	}
}

func FuzzMessagesAreEncodedAsTheyWereParsed(f *testing.F) {
	r := request{id: catalog.PartID{TopicID: strings.Repeat("a", topicIDBytes), Partition: 1}, incarnation: 2, marks: marks{3, 4, 5}}
	r.Epoch, r.LastEpoch, r.Offset = 6, -1, 7
	f.Add(r.encode())
	f.Add(append(reply{kind: replyDiverged, epoch: 1, offset: 2, marks: marks{3, 4, 5}}.encode(), batchAt(0, 1)...))
	f.Add(reply{throttled: 1, age: storage.Age{First: time.Hour, Last: time.Minute}}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := parseRequest(b); err == nil && !bytes.Equal(r.encode(), b) {
			t.Errorf("request %+v", r)
		}
		if r, data, err := parseReply(b); err == nil {
			if g, _ := firstRun(data, 0); !bytes.HasPrefix(b, append(r.encode(), g.Bytes...)) {
				t.Errorf("reply %+v", r)
			}
		}
	})
}

func TestReplyFromACleanedLogCarriesItsOrigin(t *testing.T) {
	want := reply{marks: marks{9, 1, 2}, origin: commitlog.Origin{Clean: 5, Reach: 7, Purged: 3}}
	encoded := want.encode()
	if got, data, err := parseReply(append(encoded, "batches"...)); got != want || string(data) != "batches" || err != nil {
		t.Errorf("got %+v, %q, %v", got, data, err)
	}
	if _, _, err := parseReply(encoded[:len(encoded)-1]); err == nil {
		t.Error("a part of the origin was accepted")
	}
}
