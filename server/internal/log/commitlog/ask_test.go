package commitlog

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

func (*memoryLog) LogStart() record.Offset                                       { return 0 }
func (otherBrokers) AwaitStart(context.Context, record.Offset) error             { return nil }
func (otherBrokers) Restart(context.Context, record.Offset, record.Offset) error { return nil }

func (otherBrokers) AwaitRemovals(context.Context) error { return nil }
func (otherBrokers) CopiedBySlow() (record.Offset, bool) { return replica.NoSlowFollower, false }

// A failover can lose a record that is not committed, so no answer may depend on it.
func TestSubjectQueriesWaitForTheHighWatermark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _, confirm := leadOneFollower(t, &memoryLog{})
		p.part.Alter(Settings{MessageBytes: 1 << 20, Limits: &limits.Rules{PerSubject: 1}})
		update := func(value, expected string) Outcomes {
			r, done := record.Record{
				Value:   []byte(value),
				Headers: []record.Header{{Key: []byte("Nats-Expected-Last-Subject-Sequence"), Value: []byte(expected)}},
			}, make(Outcomes, 1)
			jetstream.SetSubject(&r, []byte("k"))
			if err := p.part.PublishIf(nil, &r, Conditions{Next: -1}, done); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			return done
		}
		update("a", "0")
		confirm(1)
		won, lost, got := update("b", "1"), update("c", "1"), make(chan Reply, 1)
		go func() {
			reply, _ := p.part.Ask(t.Context(), Question{Action: AskLast, Subject: []byte("k")})
			got <- reply
		}()
		if synctest.Wait(); len(won)+len(lost)+len(got) > 0 || p.part.Removed().Has(0) {
			t.Fatalf("before the commit: %d, %d and %d answers; the old value is removed: %t", len(won), len(lost), len(got), p.part.Removed().Has(0))
		}
		confirm(2)
		if won, lost, got := <-won, <-lost, <-got; won.Err != nil || jetstream.Number(lost.Err) != 10071 ||
			string(got.Record.Value) != "b" || !p.part.Removed().Has(0) {
			t.Errorf("after the commit: %+v, %+v, %+v", won, lost, got)
		}
	})
}
