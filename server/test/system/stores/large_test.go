package stores

import (
	"bytes"
	"context"
	"iter"
	"strings"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// payloadMost is the largest limits.payload.
const payloadMost = 64 << 20

// GET, SUB and FETCH must each return the largest record that the server accepts, and the record after it.
func TestLargestRecordIsReadableOnEveryStore(t *testing.T) {
	if harness.Race() {
		t.Skip("the detector makes copies of 64 MiB take minutes")
	}
	s := harness.StartIn(t, []string{"TRUNKLINE_LIMITS_PAYLOAD=64MiB", "TRUNKLINE_LIMITS_PENDING=64MiB", "TRUNKLINE_STORAGE_MEMORY=1GiB"})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c, err := trunkline.Dial(ctx, s.Client)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	large := bytes.Repeat([]byte("0123456789abcdef"), payloadMost/16)
	for _, k := range kinds() {
		t.Run(k.name, func(t *testing.T) {
			settings := strings.Replace(k.settings, "retention.bytes=64MiB", "retention.bytes=512MiB", 1)
			create(t, s, k.name, settings+" message.bytes=64MiB")
			for _, value := range [][]byte{large, []byte("behind it")} {
				if _, err := c.PublishSync(ctx, k.name, &trunkline.Message{Value: value}); err != nil {
					t.Fatal(err)
				}
			}
			check := func(way string, records iter.Seq2[*trunkline.Record, error]) {
				t.Helper()
				want := [][]byte{large, []byte("behind it")}
				for r, err := range records {
					if err != nil || !bytes.Equal(r.Value, want[0]) {
						t.Fatalf("%s: %d records are missing: %v", way, len(want), err)
					}
					if want = want[1:]; len(want) == 0 {
						return
					}
				}
				t.Fatalf("%s ends %d records early", way, len(want))
			}
			got, err := c.Get(ctx, k.name+"/0@earliest", 2)
			if err != nil {
				t.Fatal(err)
			}
			defer got.Close()
			check("GET", got.Messages(ctx))
			sub, err := c.Subscribe(ctx, k.name+"@earliest")
			if err != nil {
				t.Fatal(err)
			}
			defer sub.Stop()
			check("SUB", sub.Messages(ctx))
			consumer, err := c.NewConsumer(ctx, []string{k.name + "@earliest"})
			if err != nil {
				t.Fatal(err)
			}
			defer consumer.Close()
			check("FETCH", consumer.Records(ctx))
		})
	}
}
