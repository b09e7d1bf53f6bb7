package peer

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
)

func encode(kind Kind, id uint64, body string) string {
	head := append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), byte(kind), 0, 0, 0)
	return string(binary.BigEndian.AppendUint64(head, id)) + body
}

// batches returns the bodies of the messages in pieces, each of which is one read from the socket. A batch ends before
// the body "stop". The last element is the error of the connection.
func batches(pieces ...string) (all []string) {
	var reads []io.Reader
	for _, p := range pieces {
		reads = append(reads, strings.NewReader(p))
	}
	near, far := net.Pipe() // only for its deadlines
	defer func() { _, _ = near.Close(), far.Close() }()
	w := newWire(near, bufio.NewReader(io.MultiReader(reads...)))
	for {
		m, err := w.read()
		if err != nil {
			text, _, _ := strings.Cut(err.Error(), ":")
			return append(all, text)
		}
		batch := string(m.Body)
		for body := range (&Request{Message: m}).Following() {
			if string(body) == "stop" {
				break
			}
			batch += "+" + string(body)
		}
		all = append(all, batch)
	}
}

func TestFollowingEndsBeforeOtherMessages(t *testing.T) {
	a, b := encode(1, 0, "a"), encode(1, 0, "b")
	for name, test := range map[string]struct{ between, want string }{
		"nothing":      {"", "[a+b+a+b EOF]"},
		"empty body":   {encode(1, 0, ""), "[a+b++a+b EOF]"},
		"other kind":   {encode(2, 0, "x"), "[a+b x a+b EOF]"},
		"request":      {encode(1, 7, "x"), "[a+b x+a+b EOF]"},
		"beat":         {encode(kindBeat, 0, ""), "[a+b a+b EOF]"},
		"end of loop":  {encode(1, 0, "stop"), "[a+b stop+a+b EOF]"},
		"reserved bit": {a[:5] + "\x01" + a[6:], "[a+b malformed message]"},
		"huge length":  {"\xff\xff\xff\xff" + a[4:], "[a+b malformed message]"},
	} {
		if got := fmt.Sprint(batches(a + b + test.between + a + b)); got != test.want {
			t.Errorf("%s: got %s, want %s", name, got, test.want)
		}
	}
}

func TestFollowingWaitsForNoIncompleteMessage(t *testing.T) {
	first, rest := encode(1, 0, "a"), encode(1, 0, "second")
	for n := range len(rest) {
		if got := batches(first+rest[:n], rest[n:]+first); !slices.Equal(got, []string{"a", "second+a", "EOF"}) {
			t.Errorf("cut after %d bytes: %q", n, got)
		}
	}
}
