package streams

import (
	"context"
	"log/slog"
	"strings"
	"testing"
)

func TestFullBacklogDropsTheNewestAdvisoriesWithOneWarning(t *testing.T) {
	var logged strings.Builder
	b := newBacklog(slog.New(slog.NewTextHandler(&logged, nil)))
	sent, last := 0, -1
	add := func(number int) {
		b.add(func(context.Context) {
			sent++
			last = number
		})
	}
	for number := range advisoriesMax + 2 {
		add(number)
	}
	b.drain(t.Context())
	expect(t, "sent", sent, advisoriesMax)
	expect(t, "last", last, advisoriesMax-1)

	add(0)
	b.drain(t.Context())
	expect(t, "sent after there is room again", sent, advisoriesMax+1)
	expect(t, "warnings", strings.Count(logged.String(), "level=WARN"), 1)
	expect(t, "the warning counts the dropped advisories", strings.Contains(logged.String(), "advisories=2"), true)
}
