package cluster

import (
	"context"
	"errors"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// The damage is in the active segment, which the background check does not read.
func TestConsumerReportsDamageOnlyWithoutAnIntactReplica(t *testing.T) {
	const inMagic = 16
	for _, row := range []struct {
		topic      string
		at, copies int
		want       string
	}{
		{"record", scenario.InRecord, 1, "ab"},
		{"header", inMagic, 1, "ab"},
		{"everywhere", scenario.InRecord, 3, "!b"},
	} {
		t.Run(row.topic, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				b := sim.Start(t, scenario.Options(3)).Brokers
				ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
				defer cancel()
				scenario.Ask(t, b[0], "TOPIC CREATE "+row.topic, "+OK")
				scenario.AwaitInSync(t, b[0], row.topic, 3)
				leader := scenario.Placements(t, b[0], row.topic)[0].Leader - 1
				follower := b[(leader+1)%3] // its GET reads its own replica, and so does not check the leader's
				c, err := trunkline.Dial(ctx, follower.Address, trunkline.WithDialer(b[0].DialContext))
				if err != nil {
					t.Fatal(err)
				}
				defer func() { _ = c.Close() }()
				// The consumer begins before the damage, because OFFSETS would find it.
				consumer, err := c.NewConsumer(ctx, []string{row.topic})
				if err != nil {
					t.Fatal(err)
				}
				if err := consumer.Pause(row.topic); err != nil {
					t.Fatal(err)
				}
				scenario.Ask(t, b[0], "SEND "+row.topic+" "+strings.Repeat("a", scenario.InRecord), "+OK")
				scenario.Ask(t, b[0], "SEND "+row.topic+" b", "+OK")
				scenario.AwaitEqualFiles(t, row.topic, b...)
				for i := range row.copies {
					scenario.FlipByte(t, b[(leader+i)%3], scenario.SegmentsOf(b[(leader+i)%3], row.topic)[0], row.at)
				}
				if err := consumer.Resume(row.topic); err != nil {
					t.Fatal(err)
				}
				for _, want := range []byte(row.want) {
					got, err := consumer.Poll(ctx, 1)
					if want == '!' && errors.Is(err, trunkline.ErrCorrupt) {
						continue
					}
					if err != nil || got[0].Value[0] != want {
						t.Fatalf("want %c, got %v, %v", want, got, err)
					}
				}
				harness.Eventually(t, "the damaged leader has resigned", func() bool { return scenario.Placements(t, b[leader], row.topic)[0].Epoch > 0 })
				scenario.AwaitEqualFiles(t, row.topic, b...)
			})
		})
	}
}
