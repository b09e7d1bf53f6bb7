package text

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// testPrefetcher reads one end of a pipe. It reports the keys of each read as topic#key.
type testPrefetcher struct {
	*prefetcher
	peer  net.Conn
	asked chan string
}

func startPrefetcher(t *testing.T) *testPrefetcher {
	t.Helper()
	peer, nc := net.Pipe()
	limits := line.Limits{ControlLine: 4096, Payload: 1 << 20}
	s := &testPrefetcher{peer: peer, asked: make(chan string, 100)}
	var keys []string
	s.prefetcher = &prefetcher{
		receive: nc.Read, active: new(atomic.Bool), limits: limits, parser: line.NewParser(limits),
		addKey:     func(_ *service.Keys, topic, key []byte) { keys = append(keys, fmt.Sprintf("%s#%s", topic, key)) },
		finishKeys: func(*service.Keys) { s.asked <- strings.Join(keys, " "); keys = nil },
		chunks:     make(chan *chunk, chunksAhead), free: make(chan *chunk, 1), stop: t.Context().Done(),
	}
	var wg sync.WaitGroup
	wg.Go(s.run)
	t.Cleanup(func() {
		_ = peer.Close()
		wg.Wait()
	})
	return s
}

func hpub(subject, header string) string {
	block := "NATS/1.0\r\n" + header + "\r\n\r\n"
	return fmt.Sprintf("HPUB %s %d %d\r\n%sv\r\n", subject, len(block), len(block)+1, block)
}

// verbs takes what a chunk has.
func verbs(t *testing.T, ch *chunk) string {
	t.Helper()
	var all []string
	var cmd line.Command
	for {
		ok, err := ch.parser.Next(&cmd)
		if err != nil {
			return strings.Join(append(all, "error"), " ")
		}
		if !ok {
			return strings.Join(all, " ")
		}
		all = append(all, cmd.Verb.String())
	}
}

// The keys of each socket read are collected for the partitioner together, and reading continues before the partitioner
// responds.
func TestPrefetchAsksOncePerRead(t *testing.T) {
	s := startPrefetcher(t)
	var chunks []*chunk
	for _, step := range []struct{ write, keys string }{
		{"PUB t#a 1\r\nv\r\n" + hpub("t", "Key: b") + "SEND t#c v\r\n" + hpub("t", "A: x\r\nKey-Base64: ZA==") +
			"PUB t 1\r\nv\r\nPUB t/1 1\r\nv\r\nPUB other#k 1\r\nv\r\nPI",
			"t#a t#b t#c t#d other#k"},
		{"NG\r\nPUB t#e 1\r\nv\r\nPUB u#f 1\r\nv\r\nPUB t#g 1\r\nv\r\nPUB u#h 1\r\nv\r\nPUB t#i 1\r\n", "t#e u#f t#g u#h"},
		{"v\r\n", "t#i"},
	} {
		write(t, s.peer, step.write)
		if got := <-s.asked; got != step.keys {
			t.Fatalf("the keys %s are asked for; want %s", got, step.keys)
		}
		chunks = append(chunks, <-s.chunks)
	}
	for i, want := range []string{"PUB HPUB SEND HPUB PUB PUB PUB", "PING PUB PUB PUB PUB", "PUB"} {
		if got := verbs(t, chunks[i]); got != want {
			t.Errorf("chunk %d has %s; want %s", i, got, want)
		}
	}
	if !s.active.Load() {
		t.Error("the client does not count as active")
	}
}

func TestPrefetchEndsAtUnreadableInput(t *testing.T) {
	s := startPrefetcher(t)
	write(t, s.peer, "PUB t#a 1\r\nv\r\nPUB t#b 1\r\nvvvv\r\nPUB t#c 1\r\nv\r\n")
	if keys := <-s.asked; keys != "t#a" {
		t.Errorf("the keys %s are asked for", keys)
	}
	if got := verbs(t, <-s.chunks); got != "PUB error" {
		t.Errorf("got %s", got)
	}
	if ch, more := <-s.chunks; more {
		t.Errorf("then %s", verbs(t, ch))
	}
}
