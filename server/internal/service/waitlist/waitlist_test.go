package waitlist

import (
	"testing"
	"time"
)

type reader chan struct{}

func (r reader) Resume() { r <- struct{}{} }

func idle() bool { return false }

func TestListResumesAllReadersOfATopicOnce(t *testing.T) {
	var l List
	altered := make(chan struct{})
	at, other := Topic{ID: "a", Altered: altered}, Topic{ID: "b"}
	a, b, c := make(reader, 2), make(reader, 2), make(reader, 2)
	if !l.Add(at, a, idle) || !l.Add(at, b, idle) || !l.Add(other, c, idle) {
		t.Fatal("a reader is not added")
	}
	close(altered)
	for _, r := range []reader{a, b} {
		select {
		case <-r:
		case <-time.After(10 * time.Second):
			t.Fatal("a reader is not resumed")
		}
	}
	if l.Remove("a", a) || !l.Remove("b", c) || l.Remove("b", c) {
		t.Error("a reader is removed twice, or not at all")
	}
	l.Wait()
	if len(a)+len(b)+len(c) > 0 || len(l.topics) > 0 {
		t.Errorf("readers are resumed again, or %d topics are left", len(l.topics))
	}
}

func TestAddRefusesBusyReader(t *testing.T) {
	var l List
	busy := func() bool { return true }
	if l.Add(Topic{ID: "a"}, make(reader), busy) || len(l.topics) != 0 {
		t.Error("a busy reader is added, or leaves a topic")
	}
	r := make(reader)
	if !l.Add(Topic{ID: "a"}, r, idle) || l.Add(Topic{ID: "a"}, make(reader), busy) || !l.Remove("a", r) {
		t.Error("a busy reader is added to the list of another one")
	}
	l.Wait()
}
