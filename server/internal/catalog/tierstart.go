package catalog

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const tierStartsPrefix = "/tier/starts/"

// TierStart is the start of a tiered log, until its manifest has it.
type TierStart struct {
	Folder  string           `json:"folder"` // of the partition in the bucket
	Owner   string           `json:"owner"`
	Start   record.Offset    `json:"start"`
	Version metadata.Version `json:"-"`
}

func (t TierStart) key() string {
	return tierStartsPrefix + strings.ReplaceAll(strings.TrimSuffix(t.Folder, "/"), "/", "-")
}

// TierStarts reads all starts, by their folders.
func TierStarts(ctx context.Context, s metadata.Store) (map[string]TierStart, error) {
	snap, err := s.List(ctx, tierStartsPrefix)
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", tierStartsPrefix, err)
	}
	all := make(map[string]TierStart)
	for _, e := range snap.Entries {
		t := TierStart{Version: e.Version}
		if json.Unmarshal(e.Value, &t) != nil || e.Key != t.key() {
			return nil, fmt.Errorf("read %s: %.200q is not a start of this partition", e.Key, e.Value)
		}
		all[t.Folder] = t
	}
	return all, nil
}

// Write replaces t.Version of the start, or returns a *metadata.ConflictError.
func (t TierStart) Write(ctx context.Context, s metadata.Store) error {
	text, _ := json.Marshal(t) // texts and a number: this cannot fail
	_, err := s.Commit(ctx, metadata.Txn{Guards: []metadata.Guard{{Key: t.key(), Version: t.Version}}, Puts: []metadata.Put{{Key: t.key(), Value: text}}})
	return err
}

// Forget removes t.Version of the start.
func (t TierStart) Forget(ctx context.Context, s metadata.Store) error {
	_, err := s.Commit(ctx, metadata.Txn{Guards: []metadata.Guard{{Key: t.key(), Version: t.Version}}, Deletes: []string{t.key()}})
	return err
}
