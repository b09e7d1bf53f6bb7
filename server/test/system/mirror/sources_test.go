package mirror

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestMigratedSourcesContinueAfterThePromotion(t *testing.T) {
	t.Parallel()
	server, from := startSource(t)
	from.create(jetstream.StreamConfig{Name: "A"}, "a b c")
	renamed := []jetstream.SubjectTransformConfig{{Source: "A.a", Destination: "x"}, {Source: "A.b", Destination: "y"}}
	all := jetstream.StreamConfig{
		Name: "ALL", Sources: []*jetstream.StreamSource{{Name: "A", SubjectTransforms: renamed}},
		SubjectTransform: &jetstream.SubjectTransformConfig{Source: "y", Destination: "z"}, RePublish: &jetstream.RePublish{Source: ">", Destination: "seen.>"},
	}
	drained := jetstream.StreamConfig{Name: "JOBS", Retention: jetstream.WorkQueuePolicy, Sources: []*jetstream.StreamSource{{Name: "A"}}}
	for _, config := range []jetstream.StreamConfig{all, drained} {
		scenario.Must(t, errorOf(from.CreateStream(t.Context(), config)))
	}
	from.awaitCount("ALL", 2)
	from.awaitCount("JOBS", 3)
	scenario.Must(t, from.stream("JOBS").Purge(t.Context()))
	to := startTarget(t, mirrorConfig(server.URL))
	seen, err := to.Conn().SubscribeSync("seen.>")
	scenario.Must(t, err)
	to.awaitSynced()
	to.awaitSame(from, "A", "ALL", "JOBS")
	warnings := strings.Join(to.promote().Warnings, "\n")
	if !strings.Contains(warnings, "topic JOBS: its source A waits") || strings.Contains(warnings, "topic ALL: its source") {
		t.Errorf("the warnings are %s", warnings)
	}
	to.put("A", "b2")
	to.awaitCount("ALL", 3)
	if m, err := seen.NextMsgWithContext(t.Context()); err != nil || m.Subject != "seen.z" || string(m.Data) != "b2" {
		t.Errorf("the first republished message is %v, %v", m, err)
	}
	drained.Sources[0].OptStartSeq = 4
	scenario.Must(t, errorOf(to.UpdateStream(t.Context(), drained)))
	to.awaitCount("JOBS", 1)
	scenario.Ask(t, to.broker, "TOPIC ALTER A partitions=2 accept_reorder=true", "+OK")
	scenario.Ask(t, to.broker, "SEND A.a/1 later", "+OK")
	to.awaitCount("ALL", 4)
}
