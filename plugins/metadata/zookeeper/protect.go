package zookeeper

import (
	"context"
	"errors"
	"slices"

	"github.com/go-zookeeper/zk"
	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// protect gives the digest's access list to nodes that were created without a digest. ZooKeeper has no inheritance: a node
// keeps the list with which it was created.
func (s *Store) protect() {
	for s.life.Err() == nil {
		ctx, cancel := context.WithTimeout(s.life, loadTimeout)
		err := s.protectOnce(ctx)
		cancel()
		if err == nil || s.life.Err() != nil {
			return
		}
		if !errors.Is(err, metadata.ErrUnavailable) && s.mirror.isLoaded() {
			s.log.Warn("nodes that were created without zookeeper.digest stay open to all clients of ZooKeeper", "err", err)
			return
		}
		_ = backoff.Sleep(s.life, retryAfter) // the loop checks s.life
	}
}

func (s *Store) protectOnce(ctx context.Context) error {
	if err := s.mirror.await(ctx, s.link); err != nil {
		return err
	}
	y := s.layout
	if open, err := s.isOpen(ctx, y.format()); err != nil || !open {
		return err
	}
	// Parents come first, so that no open node is added after its siblings were listed.
	for level := []string{y.root + "/keys", y.log(), y.live()}; len(level) > 0; {
		children := make([][]string, len(level))
		var group errgroup.Group
		group.SetLimit(readParallel)
		for i, path := range level {
			group.Go(func() (err error) { children[i], err = s.restrict(ctx, path); return err })
		}
		if err := group.Wait(); err != nil {
			return err
		}
		level = slices.Concat(children...)
	}
	last := []string{y.format()} // an open format marks the work as incomplete
	if y.root != "" {
		last = []string{y.root, y.format()}
	}
	for _, path := range last {
		if _, err := s.restrict(ctx, path); err != nil {
			return err
		}
	}
	s.log.Warn("the nodes in ZooKeeper were open to all clients, and now need zookeeper.digest; set it on all brokers")
	return nil
}

// isOpen reports whether a node has the access list that a store without a digest gives it.
func (s *Store) isOpen(ctx context.Context, path string) (bool, error) {
	return read(ctx, s.link, func(c *zk.Conn) (bool, error) {
		acl, _, err := c.GetACL(path)
		return slices.Equal(acl, zk.WorldACL(zk.PermAll)), err
	})
}

// restrict sets the access list of an open node, and returns the paths of its children. The list of an administrator stays.
func (s *Store) restrict(ctx context.Context, path string) ([]string, error) {
	open, err := s.isOpen(ctx, path)
	if open {
		_, err = read(ctx, s.link, func(c *zk.Conn) (*zk.Stat, error) { return c.SetACL(path, s.acl, -1) })
	}
	var children []string
	if err == nil {
		children, err = s.readChildren(ctx, path)
	}
	if errors.Is(err, zk.ErrNoNode) { // it was deleted meanwhile
		return nil, nil
	}
	for i, child := range children {
		children[i] = path + "/" + child
	}
	return children, err
}
