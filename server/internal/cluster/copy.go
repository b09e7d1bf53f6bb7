package cluster

import (
	"context"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// Local is what a data directory has from the time before it joined a cluster.
type Local struct {
	// Topics returns the names of topics whose partitions are in the directory.
	Topics func() ([]string, error)
	// Metadata returns the content of the directory's own metadata store, or nothing if there is none.
	Metadata func(ctx context.Context) ([]metadata.Entry, error)
	// SetAside renames that store, because it is out of date from now on. It may be gone already.
	SetAside func() error
}

// copyMetadata copies the directory's own metadata to a store that belongs to no cluster. c.Copying is the id of the
// cluster whose copy was interrupted, if any.
func (n *Node) copyMetadata(ctx context.Context, s metadata.Store, c *catalog.Cluster) error {
	own := n.opt.Data.ClusterID
	copying := c.Copying
	if copying != "" && copying != own {
		return fmt.Errorf("%w: the metadata of cluster %.40s is being copied to this %s; start that broker again, or choose another %[3]s",
			ErrRefused, copying, n.opt.Store.Place)
	}
	snap, err := s.List(ctx, "/")
	if err != nil {
		return err
	}
	if copying == "" && len(snap.Entries) > 0 {
		return fmt.Errorf("%w: the %s has keys of no cluster, such as %s; choose an empty one", ErrRefused, n.opt.Store.Place, snap.Entries[0].Key)
	}
	entries, err := n.opt.Local.Metadata(ctx)
	if err != nil {
		return fmt.Errorf("read the metadata of %s: %w", n.opt.Data.Path, err)
	}
	if len(entries) == 0 {
		return nil
	}
	var puts []metadata.Put
	for _, e := range entries {
		if e.Session == metadata.NoSession && !strings.HasPrefix(e.Key, catalog.ClusterPrefix) {
			puts = append(puts, metadata.Put{Key: e.Key, Value: e.Value})
		}
	}
	if err := catalog.Replace(ctx, s, c, own, puts); err != nil {
		return err
	}
	n.log.Info("the metadata of the data directory were copied", "keys", len(entries))
	return nil
}
