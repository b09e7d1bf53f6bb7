package scenario

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Expect reads one line and compares it; … stands for any text.
func Expect(t *testing.T, l *harness.Line, want string) string {
	t.Helper()
	got := l.Read()
	if !harness.Matches(want, got) {
		t.Fatalf("got %q, want %q", got, want)
	}
	return got
}

// Request sends a line, and compares its answer as Expect does.
func Request(t *testing.T, l *harness.Line, request, want string) {
	t.Helper()
	l.Send(request + "\n")
	Expect(t, l, want)
}

// ExpectLines checks what a connection is sent next, line by line; a want that ends in … is a beginning.
func ExpectLines(t *testing.T, l *harness.Line, want ...string) {
	t.Helper()
	for _, w := range want {
		got := l.Read()
		if begin, open := strings.CutSuffix(w, "…"); got != w && !(open && strings.HasPrefix(got, begin)) {
			t.Fatalf("got %q, want %q", got, w)
		}
	}
}

// RequestLines sends a line and checks what comes for it.
func RequestLines(t *testing.T, l *harness.Line, text string, want ...string) {
	t.Helper()
	l.Send(text + "\n")
	ExpectLines(t, l, want...)
}
