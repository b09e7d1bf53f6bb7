package commitlog

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestAChainBreaksAtItsFirstFailure(t *testing.T) {
	var c Chain
	links := []Link{c.Next(), c.Next(), c.Next(), c.Next()}
	holding := func() (held []int) {
		for i, l := range links {
			if l.Holds() {
				held = append(held, i)
			}
		}
		return held
	}
	links[2].Break()
	if got := holding(); !slices.Equal(got, []int{0, 1}) || !c.Broken() {
		t.Errorf("after the third failed, %v hold", got)
	}
	links[3].Break()
	if got := holding(); !slices.Equal(got, []int{0, 1}) {
		t.Errorf("a later failure repairs it: %v hold", got)
	}
	links[0].Break()
	if got := holding(); got != nil {
		t.Errorf("after the first failed, %v hold", got)
	}
	var none Link
	if none.Break(); !none.Holds() {
		t.Error("what is in no chain is broken")
	}
}

// heard notes the outcomes of requests, by name, in the order in which they are told.
type heard struct {
	mu  sync.Mutex
	all []string
	wg  sync.WaitGroup
}

type listener struct {
	*heard
	name string
}

func (l listener) Resolved(o Outcome) {
	l.mu.Lock()
	defer l.mu.Unlock()
	text := fmt.Sprintf("%s@%d", l.name, o.Base)
	if o.Err != nil {
		text = fmt.Sprintf("%s %s", l.name, o.Err.Code)
	}
	l.all = append(l.all, text)
	l.wg.Done()
}

// batchOf is a batch of one record of size bytes.
func batchOf(size int) []byte {
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Value: make([]byte, size)})
	return b.Finish(0, -1)
}

// The failed request is either alone in its write group, or shares the group with requests of other chains.
func TestRequestsAfterAFailureInTheirChainAreNotWritten(t *testing.T) {
	for _, size := range []int{10, KeepBytesLeast} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			l := &gatedLog{gate: make(chan struct{}), begun: make(chan struct{}, 1)}
			p := Open(storage.Partition{Topic: "t"}, l, Options{PublishTimeout: time.Minute, Set: Settings{MessageBytes: 1 << 20}})
			var h heard
			var chain, other Chain
			produce := func(name string, link Link) Link {
				h.wg.Add(1)
				if err := p.Produce(nil, Batches{Bytes: batchOf(size), Records: 1, Link: link}, listener{&h, name}); err != nil {
					t.Fatal(err)
				}
				return link
			}
			produce("a", Link{})
			<-l.begun // the others gather meanwhile
			produce("b", chain.Next())
			late := produce("c", chain.Next())
			if size < KeepBytesLeast { // else the queue is full
				produce("d", other.Next())
				produce("e", chain.Next())
				produce("f", Link{})
			}
			late.Break()
			close(l.gate)
			h.wg.Wait()
			p.Close(errcode.New(errcode.ShuttingDown, "over", ""))
			want := []string{"a@0", "b@1", "c CHAIN_BROKEN"}
			if size < KeepBytesLeast {
				want = []string{"a@0", "c CHAIN_BROKEN", "e CHAIN_BROKEN", "b@1", "d@2", "f@3"}
			}
			if !slices.Equal(h.all, want) || l.end != record.Offset(len(want)*2/3) {
				t.Errorf("%v, and the log ends at %d; want %v", h.all, l.end, want)
			}
		})
	}
}
