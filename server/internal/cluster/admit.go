package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/metacopy"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// ErrRefused means that the data directory cannot become part of the cluster that owns the metadata.
var ErrRefused = errors.New("the data directory does not fit the cluster")

// admission is the state of Admit, which does not change afterwards, except for givenUp.
type admission struct {
	secrets      [][]byte           // the current one first
	storedSecret []byte             // from the metadata; may be nil
	recovery     *metacopy.Recovery // nil: it is not permitted
	expected     int                // brokers that a new cluster waits for; 0: it has formed before this start
	waiting      time.Time          // since when Admit waits for the end of a session
	givenUp      atomic.Bool        // the broker has learned that it was given up, and stops
}

// Admit makes the data directory that of a broker in the cluster that owns a metadata store, before the broker serves
// anything. It can be repeated after an error.
//
//	the store belongs to        the directory             then
//	no cluster                  has its own metadata      they are copied to the store, and it founds the cluster
//	no cluster                  is new                    it founds the cluster
//	the directory's cluster     has seen nothing newer    it starts again; if the cluster has no level, it was updated
//	another cluster             has no topics             it joins
//
// In all other cases it is refused, or recovers the store together with the other brokers.
func (n *Node) Admit(ctx context.Context, s metadata.Store) error {
	c, restored, err := n.compare(ctx, s)
	if errors.Is(err, metadata.ErrUnavailable) && n.hasSpentFlags() {
		return fmt.Errorf("%w; --recover-metadata has no effect, because %s", err, spentAdvice)
	}
	if err != nil {
		return err
	}
	if err := n.checkNotDismissed(ctx, s, c); err != nil {
		return err
	}
	belongedTo := c.ID
	if c, err = n.admitTo(ctx, s, c); err != nil {
		now, readErr := catalog.ReadCluster(ctx, s)
		if readErr != nil || belongedTo != "" || now.ID == "" {
			return err
		}
		if c, err = n.admitTo(ctx, s, now); err != nil { // another broker has founded the cluster at the same time
			return err
		}
	}
	if err := n.checkNoneTooOld(ctx, s); err != nil {
		return err
	}
	n.secrets = n.opt.Secrets.list(c.Secret)
	n.storedSecret = c.Secret
	n.expect(c.Expected)
	me, err := n.enter(ctx, s, c.ID, restored)
	if err == nil {
		c.Level, err = n.migrateLevel(ctx, s)
		n.setLevel(c.Level)
	}
	if err == nil && restored {
		err = n.withdrawAll(ctx, s, me.ID)
	}
	if err == nil {
		err = n.copies.Begin(ctx, s, c)
	}
	if err == nil {
		err = n.spendFlags()
	}
	if err == nil {
		err = n.connect(me)
	}
	if err != nil {
		return err
	}
	_, _ = n.updateVoters(ctx) // asks for a vote; followVoters repeats that
	return n.opt.Local.SetAside()
}

// admitTo checks that the directory fits cluster c, and founds the cluster if there is none.
func (n *Node) admitTo(ctx context.Context, s metadata.Store, c catalog.Cluster) (catalog.Cluster, error) {
	dir := n.opt.Data
	switch {
	case c.Level > broker.Level:
		return c, fmt.Errorf("%w: this version is too old for the cluster (cluster level %d, supported level %d); start a newer version",
			ErrRefused, c.Level, broker.Level)
	case c.ID == "" || c.ID == dir.ClusterID && c.Level == 0:
		return n.found(ctx, s, c)
	case c.Level == 0:
		return c, fmt.Errorf("%w: the metadata belongs to a broker of an earlier version, "+
			"which does not support clusters (cluster %.40s); upgrade that broker first, or choose another %s",
			ErrRefused, c.ID, n.opt.Store.Place)
	case c.ID != dir.ClusterID:
		topics, err := n.opt.Local.Topics()
		if err != nil {
			return c, err
		}
		if len(topics) > 0 {
			return c, fmt.Errorf("%w: the metadata belongs to cluster %.40s, and %s has topics of cluster %s, such as %s; "+
				"choose an empty or new directory with --data, or another %s",
				ErrRefused, c.ID, dir.Path, dir.ClusterID, topics[0], n.opt.Store.Place)
		}
	}
	return c, nil
}

// found makes this broker the first of a cluster. All partitions that exist are its own.
func (n *Node) found(ctx context.Context, s metadata.Store, c catalog.Cluster) (catalog.Cluster, error) {
	dir := n.opt.Data
	if c.ID == "" {
		if err := n.checkMayFound(ctx); err != nil {
			return c, err
		}
		if err := n.copyMetadata(ctx, s, &c); err != nil {
			return c, err
		}
		if n.opt.Size > 1 {
			c.Expected = n.opt.Size
		}
	}
	topics := 0
	if c.ID != "" || c.Copying != "" { // otherwise there are none, and those that appear are copied by another broker
		var err error
		if topics, err = n.assignAll(ctx, s); err != nil {
			return c, err
		}
	}
	if err := dir.Join(dir.ClusterID, dir.BrokerID); err != nil {
		return c, err
	}
	c.ID = dir.ClusterID
	c.Level = broker.Level
	c.Secret = []byte(datadir.RandomID())
	done, err := catalog.FoundCluster(ctx, s, c)
	if err == nil && !done {
		return c, fmt.Errorf("%w: another broker founds a cluster in the same %s at this moment; start again", ErrRefused, n.opt.Store.Place)
	}
	if err == nil {
		n.log.Info("this broker has founded a cluster", "cluster", c.ID, "topics", topics)
	}
	return c, err
}

// assignAll makes this broker the leader of all partitions in the metadata, and lets their topics gain replicas later. It
// returns the number of topics.
func (n *Node) assignAll(ctx context.Context, s metadata.Store) (topics int, _ error) {
	contents, err := catalog.Load(ctx, s)
	if err != nil {
		return 0, err
	}
	parts, err := catalog.AllParts(ctx, s)
	if err != nil {
		return 0, err
	}
	for _, t := range contents.Topics {
		epochs := t.Epochs
		if t.Grow != nil { // the directories of new partitions may exist
			epochs = append(epochs, make([]record.Epoch, t.Grow.Partitions-t.Partitions)...)
		}
		first := len(parts[t.ID]) // after an interrupted attempt
		all := make([]catalog.Assignment, len(epochs)-first)
		for i := range all {
			all[i] = catalog.Alone(int32(n.opt.Data.BrokerID), epochs[first+i], 1)
		}
		if err := catalog.PutParts(ctx, s, &t, first, all); err != nil {
			return 0, err
		}
		if t.Early || t.Pinned {
			continue
		}
		t.Early = true // an earlier release has created the topic, and has not stored whether its replicas were chosen
		if err := catalog.Update(ctx, s, &t); err != nil {
			return 0, err
		}
	}
	return len(contents.Topics), nil
}

// enter registers the directory under its number, under that of its predecessor, or under the next free one.
func (n *Node) enter(ctx context.Context, s metadata.Store, clusterID string, restored bool) (me catalog.Broker, _ error) {
	dir := n.opt.Data
	for {
		brokers, err := catalog.ReadRoster(ctx, s)
		if err != nil {
			return me, err
		}
		if n.opt.Voting != nil && len(brokers) == 0 && dir.ClusterID != clusterID { // the founder must keep its ID
			return me, errNotFounded
		}
		id := int32(dir.BrokerID)
		at := slices.IndexFunc(brokers, func(b catalog.Broker) bool { return b.ID == id })
		taken := at >= 0 && (dir.ID == "" || brokers[at].Directory != dir.ID)
		if at >= 0 && brokers[at].Removed && (!taken || !dir.TakesAnyNumber()) {
			return me, fmt.Errorf("%w: broker %d was removed from the cluster, and its ID is not used again; "+
				"to add this machine, start with an empty directory and without --broker-id",
				ErrRefused, id)
		}
		if at >= 0 && brokers[at].HasLost(dir.ID) {
			return me, n.errGivenUp()
		}
		replaced, err := n.predecessor(ctx, s, brokers)
		if err != nil {
			return me, err
		}
		if replaced >= 0 {
			at = replaced
			id = brokers[replaced].ID
			brokers[at].Since = brokers[at].Incarnation + 1
		} else if taken {
			if err := n.mayRenumber(id); err != nil {
				return me, err
			}
			at = -1
			for id = 1; slices.ContainsFunc(brokers, func(b catalog.Broker) bool { return b.ID == id }); id++ {
			}
		}
		if err := n.checkOthers(ctx, s, id, restored); err != nil {
			return me, err
		}
		if err := dir.Join(clusterID, int(id)); err != nil {
			return me, err
		}
		me = catalog.Broker{ID: id, Directory: dir.ID, Incarnation: 1, Address: n.opt.Addresses.Peers, Process: datadir.RandomID(), Rack: n.opt.Rack}
		if at >= 0 {
			me.Incarnation = brokers[at].Incarnation + 1
			me.Version = brokers[at].Version
			me.Since = brokers[at].Since
		}
		done, err := catalog.UpdateBroker(ctx, s, me)
		if err != nil {
			return me, err
		}
		if !done { // another broker has taken the number at the same time
			continue
		}
		me.Version++
		n.log.Info("this broker belongs to a cluster", "cluster", clusterID, "broker", me.ID, "incarnation", me.Incarnation)
		return me, nil
	}
}

// mayRenumber reports whether this broker can take another number, because id is that of another directory. Partitions
// are found by the number of their broker.
func (n *Node) mayRenumber(id int32) error {
	topics, err := n.opt.Local.Topics()
	switch {
	case err != nil:
		return err
	case !n.opt.Data.TakesAnyNumber():
		return fmt.Errorf("%w: broker %d of the cluster is another data directory; leave --broker-id out to get a free ID", ErrRefused, id)
	case len(topics) > 0:
		return fmt.Errorf("%w: broker %d of the cluster is another data directory than %s, which has partitions under the same number, "+
			"such as one of %s; is one a copy of the other? If an empty directory has replaced this one, its records are out of date",
			ErrRefused, id, n.opt.Data.Path, topics[0])
	}
	return nil
}
