package remote

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// The directions of a proxy.
const (
	requests = 0
	answers  = 1
)

// proxy forwards connections to a broker, and cuts one after a number of bytes.
type proxy struct {
	address string
	target  string

	mu     sync.Mutex
	passed [2]int // bytes in each direction since the last call of arm
	limit  [2]int // bytes after which a connection is cut; -1: none
}

func newProxy(t *testing.T, target string) *proxy {
	t.Helper()
	p := &proxy{target: target, limit: [2]int{-1, -1}}
	p.address = listen(t, p.serve)
	return p
}

func (p *proxy) serve(from net.Conn) {
	to, err := net.Dial("tcp", p.target)
	if err != nil {
		_ = from.Close()
		return
	}
	var copies sync.WaitGroup
	copies.Go(func() { p.copy(requests, from, to) })
	copies.Go(func() { p.copy(answers, to, from) })
	copies.Wait()
}

// copy copies bytes until a connection ends or the limit is reached. Then it closes both.
func (p *proxy) copy(direction int, from, to net.Conn) {
	defer func() {
		_ = from.Close()
		_ = to.Close()
	}()
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		n, cut := p.count(direction, n)
		if _, failed := to.Write(buf[:n]); cut || err != nil || failed != nil {
			return
		}
	}
}

// count returns how many of n bytes may pass, and whether the connection ends after them.
func (p *proxy) count(direction, n int) (pass int, cut bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.passed[direction] += n
	limit := p.limit[direction]
	if limit < 0 || p.passed[direction] < max(limit, 1) {
		return n, false
	}
	p.limit = [2]int{-1, -1} // the next connection is not cut
	return n - (p.passed[direction] - limit), true
}

// arm makes the proxy cut the connection after limit more bytes in one direction. -1 stands for no cut.
func (p *proxy) arm(direction, limit int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.passed, p.limit = [2]int{}, [2]int{-1, -1}
	p.limit[direction] = limit
}

// lengths returns how many bytes have passed in each direction since the last call of arm.
func (p *proxy) lengths() [2]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.passed
}

// sent is a published record.
type sent struct {
	value   string
	outcome commitlog.Outcome
	done    outcomes
}

const chains, requestsOfChain = 2, 3

func (t *topic) send(value string, link commitlog.Link) *sent {
	s := &sent{value: value, done: make(outcomes, 1)}
	if err := t.user.Produce(nil, commitlog.Batches{Bytes: batch(value), Records: 1, Link: link}, s.done); err != nil {
		s.done <- commitlog.Outcome{Err: err}
	}
	return s
}

// cut is a place at which a connection is cut.
type cut struct {
	handshake        bool // of a new connection; otherwise while records are published
	direction, limit int
}

// exchange publishes the records of some chains while the connection is cut, and then others until one is acknowledged.
func (p *pair) exchange(to *topic, at cut) ([]*sent, error) {
	if err := p.connected(); err != nil {
		return nil, err
	}
	if at.handshake {
		p.user.Follow(nil)
	}
	p.proxy.arm(at.direction, at.limit)
	if at.handshake {
		p.user.Follow(map[int32]string{2: p.proxy.address})
	}
	var all []*sent
	var chain [chains]commitlog.Chain
	for i := range chains * requestsOfChain {
		all = append(all, to.send(fmt.Sprintf("chain %d, record %d", i%chains, i/chains), chain[i%chains].Next()))
	}
	for _, s := range all {
		var err error
		if s.outcome, err = s.done.get(); err != nil {
			return nil, fmt.Errorf("%s: %w", s.value, err)
		}
	}
	for n := 0; ; n++ {
		s := to.send(fmt.Sprintf("last record %d", n), commitlog.Link{})
		all = append(all, s)
		var err error
		if s.outcome, err = s.done.get(); err != nil || s.outcome.Err == nil {
			return all, err
		}
		if err := p.connected(); err != nil {
			return nil, err
		}
	}
}

// check compares the stored records with the outcomes. The order of all is the order in which they were published.
func check(all []*sent, stored []string) error {
	var inOrder []string // what is stored of all
	for _, s := range all {
		count := 0
		for _, v := range stored {
			if v == s.value {
				count++
			}
		}
		switch {
		case s.outcome.Err == nil && (count != 1 || stored[s.outcome.Base] != s.value):
			return fmt.Errorf("%q is acknowledged with offset %d, and is stored %d times", s.value, s.outcome.Base, count)
		case count > 1:
			return fmt.Errorf("%q is stored %d times", s.value, count)
		case s.outcome.Err != nil && s.outcome.Err.Code.Outcome() != errcode.Unknown && count > 0:
			return fmt.Errorf("%q is stored, and was refused: %w", s.value, s.outcome.Err)
		}
		if count > 0 {
			inOrder = append(inOrder, s.value)
		}
	}
	for i := range chains {
		name := fmt.Sprintf("chain %d,", i)
		others := func(v string) bool { return !strings.HasPrefix(v, name) }
		got, want := slices.DeleteFunc(slices.Clone(stored), others), slices.DeleteFunc(slices.Clone(inOrder), others)
		if !slices.Equal(got, want) {
			return fmt.Errorf("the order is %q", got)
		}
		for n, v := range got {
			if v != fmt.Sprintf("%s record %d", name, n) {
				return fmt.Errorf("%s is stored after a record that is not", v)
			}
		}
	}
	return nil
}

// The connection between two brokers is cut at every byte position of the handshake and of an exchange of requests, in
// both directions.
func TestCutLinkLosesAndDuplicatesNothing(t *testing.T) {
	p := newPair(t, nil)
	var cuts []cut
	for i, handshake := range []bool{true, false} {
		to := p.create(i)
		all, err := p.exchange(to, cut{handshake, requests, -1})
		if err == nil {
			err = check(all, to.stored.values())
		}
		if err != nil {
			t.Fatal(err)
		}
		to.close()
		for direction, length := range p.proxy.lengths() {
			for limit := range length + 1 {
				cuts = append(cuts, cut{handshake, direction, limit})
			}
		}
	}
	const workers = 16
	var tasks sync.WaitGroup
	var next, unknown atomic.Int64
	for range workers {
		p := newPair(t, nil)
		tasks.Go(func() {
			for !t.Failed() {
				number := int(next.Add(1)) - 1
				if number >= len(cuts) {
					return
				}
				to := p.create(number)
				all, err := p.exchange(to, cuts[number])
				if err == nil {
					err = check(all, to.stored.values())
				}
				if err != nil {
					t.Errorf("%+v: %v", cuts[number], err)
				}
				to.close()
				for _, s := range all {
					if s.outcome.Err != nil && s.outcome.Err.Code.Outcome() == errcode.Unknown {
						unknown.Add(1)
					}
				}
			}
		})
	}
	tasks.Wait()
	if unknown.Load() < int64(len(cuts)/4) {
		t.Errorf("%d cuts have left only %d records with an unknown outcome", len(cuts), unknown.Load())
	}
}

func TestNextConnectionDoesNotWaitForReads(t *testing.T) {
	p := newPair(t, nil)
	slow, quick := p.create(1), p.create(2)
	defer slow.close()
	defer quick.close()
	waits, over := make(chan struct{}), make(chan struct{})
	defer close(over)
	p.mu.Lock()
	p.open = func(_ context.Context, topicID string) *errcode.Error {
		if topicID == slow.name.TopicID {
			close(waits)
			<-over
		}
		return nil
	}
	p.mu.Unlock()
	if err := p.connected(); err != nil {
		t.Fatal(err)
	}
	var read sync.WaitGroup
	defer read.Wait()
	read.Go(func() { _ = slow.log.Refresh(context.Background()) })
	<-waits
	link := p.user.Link(2)
	p.proxy.arm(requests, 1)
	if o, err := quick.send("cut", commitlog.Link{}).done.get(); err != nil || o.Err == nil {
		t.Fatalf("the outcome during the cut is %v, %v", o, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := link.Connected(ctx); err != nil {
		t.Fatal(err)
	}
	if o, err := quick.send("next", commitlog.Link{}).done.get(); err != nil || o.Err != nil {
		t.Errorf("the outcome after the cut is %v, %v", o, err)
	}
}
