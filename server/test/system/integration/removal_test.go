package integration

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestStreamWithoutLimitsBecomesExactWithItsFirstRemoval(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
	scenario.Publish(t, js, "s.a", "1", "2", "3")
	_, err := js.Publish(t.Context(), "s.a", nil, jetstream.WithExpectLastSequencePerSubject(2))
	scenario.WantAPIError(t, err, 10071)
	_, err = js.Publish(t.Context(), "s.b", []byte("4"), jetstream.WithExpectLastSequenceForSubject(3, "s.a"))
	scenario.Must(t, err)
	if _, err := os.Stat(filepath.Join(s.Data, "removed")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a stream without removals stores some: %v", err)
	}
	before, err := made.Info(t.Context())
	scenario.Must(t, err)
	scenario.Must(t, made.DeleteMsg(t.Context(), 3))
	after, err := made.Info(t.Context(), jetstream.WithDeletedDetails(true))
	if scenario.Must(t, err); before.State.Bytes-after.State.Bytes != 34 || fmt.Sprint(after.State.Deleted) != "[3]" {
		t.Errorf("before %+v, after %+v", before.State, after.State)
	}
	_, err = js.Publish(t.Context(), "s.a", []byte("5"), jetstream.WithExpectLastSequencePerSubject(2))
	scenario.Must(t, err)
	scenario.WantMessages(t, s, "S", "1 2 4 5")
}

func TestLostListOfRemovalsIsReported(t *testing.T) {
	t.Parallel()
	if harness.InCluster() {
		t.Skip("another replica has the list")
	}
	s := harness.Start(t)
	js, made := scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S", MaxMsgs: 9})
	scenario.Publish(t, js, "S", "1", "2", "3")
	scenario.Must(t, made.DeleteMsg(t.Context(), 2))
	files, _ := filepath.Glob(filepath.Join(s.Data, "removed", "*", "*"))
	s.Kill()
	good, err := os.ReadFile(files[0])
	scenario.Must(t, err)
	for _, spoil := range []func() error{
		func() error { return os.WriteFile(files[0], append([]byte("x"), good...), 0o600) },
		func() error { return os.Remove(files[0]) },
	} {
		s.Kill()
		scenario.Must(t, spoil())
		s.Restart()
		for _, ask := range []string{"GET S/0@0", "PUB S/0 1\r\nx"} {
			if got := s.Dial().Ask(ask); !strings.Contains(got, "STORAGE_UNAVAILABLE") || !strings.Contains(got, "restore the file") {
				t.Errorf("%q: %s", ask, got)
			}
		}
		harness.Eventually(t, "the problem is listed", func() bool {
			l := s.Dial()
			l.Ask("CLUSTER INFO")
			return strings.Contains(l.Read(), "stream_limits")
		})
	}
	scenario.Must(t, os.WriteFile(files[0], good, 0o600))
	harness.Eventually(t, "the restored file is used", func() bool { return !strings.HasPrefix(s.Dial().Ask("GET S/0@0"), "-ERR") })
	scenario.WantMessages(t, s, "S", "1 3")
}
