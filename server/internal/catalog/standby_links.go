package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

const (
	// StandbyPrefix precedes the key of the Links.
	StandbyPrefix = "/standby/"
	linksKey      = StandbyPrefix + "links"
)

// Links are the roles of this cluster towards others, as of one revision. They do not change.
type Links struct {
	switchover.Links
	Generation int64 // see Cluster
	Revision   metadata.Revision

	version metadata.Version
}

// ReadLinks reads the links.
func ReadLinks(ctx context.Context, s metadata.Store) (Links, error) {
	snap, err := s.List(ctx, StandbyPrefix)
	if err != nil {
		return Links{}, fmt.Errorf("read %s: %w", linksKey, err)
	}
	all := Links{Revision: snap.Revision}
	for _, e := range snap.Entries {
		if e.Key != linksKey {
			continue
		}
		all.version = e.Version
		if err := json.Unmarshal(e.Value, &all.Links); err != nil {
			return Links{}, fmt.Errorf("read %s: %w", linksKey, err)
		}
	}
	all.Generation, err = readNumber(ctx, s, generationKey)
	return all, err
}

// readNumber returns 0 for a key that does not exist.
func readNumber(ctx context.Context, s metadata.Store, key string) (n int64, _ error) {
	e, err := s.Get(ctx, key)
	if err == nil {
		n, err = strconv.ParseInt(string(e.Value), 10, 64)
	}
	if err != nil && !errors.Is(err, metadata.ErrNotFound) {
		return 0, fmt.Errorf("read %s: %w", key, err)
	}
	return n, nil
}

// Put stores the link of a mirror. It returns false if the links have changed since they were read.
func (all Links) Put(ctx context.Context, s metadata.Store, mirror string, l switchover.Link) (bool, error) {
	next := switchover.Links{}
	maps.Copy(next, all.Links)
	next[mirror] = l
	text, _ := json.Marshal(next) // texts and numbers: this cannot fail
	_, err := s.Commit(ctx, metadata.Txn{Guards: []metadata.Guard{{Key: linksKey, Version: all.version}}, Puts: []metadata.Put{{Key: linksKey, Value: text}}})
	if isConflict(err) {
		return false, nil
	}
	return err == nil, err
}
