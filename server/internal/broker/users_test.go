package broker

import (
	"errors"
	"log/slog"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestFirstUserNeedsTheSecurityLevel(t *testing.T) {
	store, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "meta"), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	var b Broker
	b.opt.Cluster = struct{ Cluster }{}
	for level, want := range map[int]error{GrowthLevel: errcode.Of(errcode.NotSupported), SecurityLevel: nil} {
		if _, err := store.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: "/cluster/level", Value: []byte(strconv.Itoa(level))}}}); err != nil {
			t.Fatal(err)
		}
		if err := b.checkSecurityLevel(t.Context(), store); !errors.Is(err, want) {
			t.Errorf("level %d: %v", level, err)
		}
	}
}
