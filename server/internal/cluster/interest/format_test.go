package interest

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/live"
)

func TestParsersAcceptInputCutAtAnyByte(t *testing.T) {
	sub := live.NewSub(live.Options{Pattern: "a", QueueGroup: "group"})
	m := &live.Message{Subject: []byte("a.b"), Name: []byte("name"), Reply: []byte("reply"), Header: []byte("header")}
	body := appendLiveHead(nil, m, []*live.Sub{sub, sub})
	for _, field := range [][]byte{m.Subject, m.Name, m.Reply, m.Header} {
		body = append(body, field...)
	}
	var s sender
	for n := range body {
		if s.parse(body[:n]) {
			t.Errorf("%d of %d bytes are a live message", n, len(body))
		}
	}
	if !s.parse(body) || len(s.queueGroups) != 2 || string(s.queueGroups[1]) != "group" || string(s.message.Header) != "header" {
		t.Errorf("parsed %+v for %q", s.message, s.queueGroups)
	}

	want := live.Change{Kind: live.Serves, Pattern: "a.*", QueueGroup: "group"}
	change := appendChange(nil, want)
	for n := 1; n < len(change); n++ {
		if _, _, ok := cutChange(change[:n]); ok {
			t.Errorf("%d of %d bytes are a change", n, len(change))
		}
	}
	if got, rest, ok := cutChange(append(change, 1)); !ok || got != want || len(rest) != 1 {
		t.Errorf("parsed %+v, %d bytes are left", got, len(rest))
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte{1, 1, 'g', 1, 0, 0, 0, 'a'})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	f.Fuzz(func(_ *testing.T, body []byte) {
		new(sender).parse(body)
		for ok := true; ok && len(body) > 0; {
			_, body, ok = cutChange(body)
		}
	})
}
