package commitlog

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// reused is memory that its owner overwrites when it gets it back.
type reused struct {
	lender
	bytes []byte
}

func (r *reused) Free() {
	clear(r.bytes)
	r.lender.Free()
}

// The test tries every combination of written and removed requests in a group of four. At most one request is large
// enough to be kept in its own buffer instead of being copied.
func TestGroupWritesCopiedAndKeptRequestsInTheirOrder(t *testing.T) {
	const requests = 4
	for choice := range (requests + 1) << requests {
		l := &memoryLog{gate: make(chan struct{}), begun: make(chan struct{}, 2)}
		p := Open(storage.Partition{Topic: "t"}, l, Options{PublishTimeout: time.Minute})
		outcomes, memory, want := make(Outcomes, 1+requests), make([]reused, 1+requests), []string{}
		for i := range memory {
			isKept := i == 1+choice>>requests
			isRemoved := choice<<1>>i&1 != 0
			value := strings.Repeat(fmt.Sprint(i), 1+i*i%5)
			var b record.Builder
			b.Reset(nil)
			r := record.Record{Value: []byte(value)}
			if isKept {
				r.Key = make([]byte, KeepBytesLeast)
			}
			b.Append(&r)
			memory[i].bytes = b.Finish(0, -1)
			link := new(Chain).Next()
			if err := p.Produce(nil, Batches{Bytes: memory[i].bytes, Records: 1, Owner: &memory[i], Link: link}, outcomes); err != nil {
				t.Fatal(err)
			}
			if freed := memory[i].told.Load() > 0; freed == isKept {
				t.Fatalf("choice %b: request %d is freed: %v", choice, i, freed)
			}
			if isRemoved {
				link.Break()
			} else {
				want = append(want, value)
			}
			if i == 0 {
				<-l.begun // the others gather meanwhile
			}
		}
		close(l.gate)
		for range memory {
			<-outcomes
		}
		p.Close(errcode.New(errcode.ShuttingDown, "", ""))
		if got := l.texts(); got != strings.Join(want, " ") || int(l.End()) != len(want) {
			t.Errorf("choice %b: the log has %q up to %d, want %q", choice, got, l.End(), want)
		}
		for i := range memory {
			if n := memory[i].told.Load(); n != 1 {
				t.Errorf("choice %b: request %d is freed %d times", choice, i, n)
			}
		}
	}
}

// keptRequests produces n batches from requests of a quarter of heldBytesMax, and returns how many of these are kept.
func keptRequests(t *testing.T, p *Partition, n int, b Batches, c Completion) (kept int) {
	t.Helper()
	for range n {
		owner := new(lender)
		b.Records, b.Owner, b.Held = 1, owner, heldBytesMax/4
		if err := p.Produce(nil, b, c); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		kept += 1 - int(owner.told.Load())
	}
	return kept
}

func TestStalledPartitionKeepsFewRequests(t *testing.T) {
	b := Batches{Bytes: batchOf(groupBytesMax * 2 / 3)}
	synctest.Test(t, func(t *testing.T) {
		s := openStall(t, 20)
		if kept := keptRequests(t, s.Partition, 20, b, s); kept != 4 {
			t.Errorf("%d requests are kept, want 4", kept)
		}
		s.expectWritten(t, 24)
	})
}

func TestPartitionKeepsFewRequestsUntilFollowersConfirm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _, confirm := leadOneFollower(t, &memoryLog{})
		for round := range record.Offset(2) {
			if kept := keptRequests(t, p.part, inFlightMax, Batches{Bytes: batchOf(KeepBytesLeast)}, nobody{}); kept != 4 {
				t.Errorf("round %d: %d requests are kept, want 4", round, kept)
			}
			confirm((round + 1) * inFlightMax)
			synctest.Wait()
		}
	})
}
