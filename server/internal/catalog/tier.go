package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

const (
	tierOwnerKey        = "/tier/owner"
	tierDeletionsPrefix = "/tier/deletions/"
	takeoversPrefix     = "/tier/takeovers/"
)

// Tier says which history a topic has in the bucket. It is zero without tier=on.
type Tier struct {
	ID       string `json:"id"`
	Owner    string `json:"owner,omitempty"` // under which this cluster changes it; empty while it is attached
	Attached bool   `json:"attached,omitempty"`
}

// IsMerging reports whether a restore or a takeover is joining the records of a backup with their original history.
func (t *Topic) IsMerging() bool { return t.OriginTier != "" && t.OriginTier == t.Tier.ID }

// IsTierID reports whether a text has the form of a tier id or an owner.
func IsTierID(text string) bool {
	return len(text) == 32 && strings.Trim(text, "0123456789abcdef") == ""
}

// addTierChange completes the transaction in which a topic gets another Tier.
func addTierChange(txn *metadata.Txn, topic string, before, next Tier) {
	takeover := takeoversPrefix + before.ID
	switch {
	case before.Attached && next.Owner != "":
		txn.Guards = append(txn.Guards, metadata.Guard{Key: takeover, Version: metadata.Absent})
		txn.Puts = append(txn.Puts, metadata.Put{Key: takeover, Value: []byte(topic)})
	case before.Owner != "" && next.Owner == "":
		txn.Deletes = append(txn.Deletes, takeover)
		if next.ID != before.ID {
			txn.Puts = append(txn.Puts, TierDeletion{Name: topic, ID: before.ID, Owner: before.Owner}.put())
		}
	}
}

// TierOwner is the name under which the cluster changes the bucket.
type TierOwner struct {
	ID      string           `json:"id"`     // empty: there is none yet
	Tokens  [2]string        `json:"tokens"` // the older one first; the bucket has one of them
	Version metadata.Version `json:"-"`
}

// ReadTierOwner returns the zero value if the cluster has never changed a bucket.
func ReadTierOwner(ctx context.Context, s metadata.Store) (TierOwner, error) {
	e, err := s.Get(ctx, tierOwnerKey)
	if errors.Is(err, metadata.ErrNotFound) {
		return TierOwner{Version: metadata.Absent}, nil
	}
	o := TierOwner{Version: e.Version}
	if err == nil {
		err = json.Unmarshal(e.Value, &o)
	}
	if err != nil {
		return o, fmt.Errorf("read %s: %w", tierOwnerKey, err)
	}
	return o, nil
}

// Write replaces o.Version of the owner, or returns a *metadata.ConflictError.
func (o TierOwner) Write(ctx context.Context, s metadata.Store) error {
	text, _ := json.Marshal(o) // only texts: this cannot fail
	_, err := s.Commit(ctx,
		metadata.Txn{Guards: []metadata.Guard{{Key: tierOwnerKey, Version: o.Version}}, Puts: []metadata.Put{{Key: tierOwnerKey, Value: text}}})
	return err
}

// TierDeletion is the decision to delete the history of a topic from the bucket.
type TierDeletion struct {
	Name    string           `json:"name"`
	ID      string           `json:"id"`
	Owner   string           `json:"owner"`
	Marked  time.Time        `json:"marked,omitzero"`  // since when all its manifests are markers
	Refused time.Time        `json:"refused,omitzero"` // when a full bucket has first refused a marker
	Version metadata.Version `json:"-"`
}

func (d TierDeletion) key() string { return tierDeletionsPrefix + d.ID }

func (d TierDeletion) put() metadata.Put {
	text, _ := json.Marshal(d) // texts and the present time: this cannot fail
	return metadata.Put{Key: d.key(), Value: text}
}

// TierDeletions reads the deletions that are not complete.
func TierDeletions(ctx context.Context, s metadata.Store) (all []TierDeletion, _ error) {
	snap, err := s.List(ctx, tierDeletionsPrefix)
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", tierDeletionsPrefix, err)
	}
	for _, e := range snap.Entries {
		d := TierDeletion{Version: e.Version}
		if json.Unmarshal(e.Value, &d) != nil || e.Key != d.key() || !IsTierID(d.ID) {
			return nil, fmt.Errorf("read %s: %.200q is not a deletion of this tier id", e.Key, e.Value)
		}
		all = append(all, d)
	}
	return all, nil
}

// Write replaces d.Version of the deletion.
func (d TierDeletion) Write(ctx context.Context, s metadata.Store) error {
	_, err := s.Commit(ctx, metadata.Txn{Guards: []metadata.Guard{{Key: d.key(), Version: d.Version}}, Puts: []metadata.Put{d.put()}})
	return err
}

// Forget removes d.Version of the deletion.
func (d TierDeletion) Forget(ctx context.Context, s metadata.Store) error {
	_, err := s.Commit(ctx, metadata.Txn{Guards: []metadata.Guard{{Key: d.key(), Version: d.Version}}, Deletes: []string{d.key()}})
	return err
}
