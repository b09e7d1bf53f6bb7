package cluster

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// granting is a store whose sessions have a timeout.
type granting struct {
	metadata.Store
	timeout time.Duration
}

func (g granting) Describe(context.Context) (metadata.Description, error) {
	return metadata.Description{SessionTimeout: g.timeout}, nil
}

func TestCheckDeadWaitsForTheGrantedSession(t *testing.T) {
	s, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "m.db"), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	if _, err := s.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: catalog.LivePrefix + "3", Value: []byte(`{"id":3}`)}}}); err != nil {
		t.Fatal(err)
	}
	for granted, want := range map[time.Duration]error{time.Second: ErrRefused,
		time.Hour: catalog.WaitError("this data directory can replace that of broker 3 when its session has ended")} {
		n := &Node{admission: admission{waiting: time.Now().Add(-time.Minute)}}
		if err := n.checkDead(t.Context(), granting{s, granted}, 3); !errors.Is(err, want) {
			t.Errorf("sessions of %s: %v", granted, err)
		}
	}
}
