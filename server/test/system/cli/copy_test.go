package cli

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// TestTopicCopyOutlivesBothServers kills the destination and the source while a topic is copied from one to the other.
func TestTopicCopyOutlivesBothServers(t *testing.T) {
	t.Parallel()
	from, to := harness.Start(t), harness.Start(t)
	source := harness.NewConsole(t, from.Client)
	source.Run(t, "trunkline bench produce t --partitions 2 --count 300000 --size 200")
	p := start(t, from, "topic", "copy", "t", "copy", "--to", to.Client)
	l := to.Dial()
	harness.Eventually(t, "the copy has begun", func() bool {
		answer := l.Ask("GET copy/0@latest")
		return strings.HasPrefix(answer, "+OK") && !strings.HasPrefix(answer, "+OK copy/0@0")
	})
	to.Kill()
	to = harness.StartOn(t, to.Data, "--listen", to.Client)
	from.Kill()
	harness.StartOn(t, from.Data, "--listen", from.Client)
	out, code := p.finish(t)
	if code != 0 || !strings.Contains(out, "records: 300000, ") {
		t.Fatalf("exit code %d, %q, it says %q", code, out, p.err.String())
	}
	const sum = ` --exit --format '%p %o %T %v\n' | sha256sum`
	want, _ := source.Run(t, "trunkline sub t@earliest"+sum)
	got, _ := harness.NewConsole(t, to.Client).Run(t, "trunkline sub copy@earliest"+sum)
	if got != want || len(got) < 64 {
		t.Errorf("the copy reads as %s, the source as %s", got, want)
	}
}
