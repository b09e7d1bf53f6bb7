package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/metacopy"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// recoveredName is an empty file that exists from a successful start with --recover-metadata until the next start without
// that flag.
const recoveredName = "metadata-recovered"

const spentAdvice = "an earlier start has used it, " +
	"and a second recovery needs a start without that flag in between, which counts even if it waits or is refused"

// permitRecovery prepares a recovery if the flag asks for one, and has not been left over from an earlier start.
func (n *Node) permitRecovery() error {
	if !n.opt.Recover {
		_, err := n.opt.Data.RemoveFile(recoveredName)
		return err
	}
	if vfs.MayExist(n.opt.Data.FS, filepath.Join(n.opt.Data.Path, recoveredName)) {
		n.log.Warn("--recover-metadata is left over from an earlier start, and has no effect; remove it; to recover again, start once without the flags first")
		return nil
	}
	if len(n.opt.LostBrokers) > 0 {
		n.log.Warn("make sure that the lost brokers are stopped; if they are only unreachable, "+
			"the records that they acknowledge until they learn of the recovery are lost",
			"lost_brokers", n.opt.LostBrokers)
	}
	n.recovery = n.copies.NewRecovery(n.opt.Addresses.Peers, n.opt.LostBrokers, func(ctx context.Context, broker int32, address string) bool {
		return n.greet(ctx, broker, address) == nil
	})
	return nil
}

// spendFlags makes the flags of a recovery ineffective for later starts, even if this start has not needed them.
func (n *Node) spendFlags() error {
	if !n.MayRecover() {
		return nil
	}
	if _, err := n.opt.Data.RemoveFile(givenUpName); err != nil {
		return err
	}
	return n.opt.Data.WriteFile(recoveredName, "")
}

func (n *Node) hasSpentFlags() bool { return n.opt.Recover && !n.MayRecover() }

// MayRecover reports whether this start may rebuild the metadata store.
func (n *Node) MayRecover() bool { return n.recovery != nil }

// compare reads the cluster of a store. It returns an error if the store lacks metadata that the directory depends on.
// restored means that the directory is an older copy.
func (n *Node) compare(ctx context.Context, s metadata.Store) (c catalog.Cluster, restored bool, err error) {
	dir := n.opt.Data
	if c, err = catalog.ReadCluster(ctx, s); err != nil {
		return c, false, err
	}
	topics, err := n.opt.Local.Topics()
	switch {
	case err != nil:
	case c.ID == dir.ClusterID && dir.ID != "":
		restored, err = n.copies.Compare(ctx, s, c)
	case c.ID != dir.ClusterID && (n.copies.HasTopics() || len(topics) > 0 && !dir.HasMetadata()), c.ID == "" && n.copies.HasCopy():
		err = n.copies.Lost(c)
	case c.ID == "" && n.opt.Recover:
		return c, false, catalog.WaitError("this data directory has not been part of a cluster; " +
			"with --recover-metadata, it waits until other brokers have recovered theirs")
	}
	lost, isLost := errors.AsType[*metacopy.LostError](err)
	switch {
	case err != nil && !isLost:
		return c, false, err
	case isLost && n.hasSpentFlags() && !lost.Foreign:
		return c, false, fmt.Errorf("%w: %w; %s", ErrRefused, err, spentAdvice)
	case isLost && (n.recovery == nil || lost.Foreign):
		return c, false, fmt.Errorf("%w: %w", ErrRefused, err)
	case n.recovery == nil:
		return c, restored, nil
	}
	return c, restored, n.recover(ctx, s, c, isLost)
}

// objectionTime lets brokers that are started together tell one with an old copy that the store is older.
const objectionTime = 5 * time.Second

// recover takes part in the recovery of a store with the contents c. It returns nil if none is needed any more.
func (n *Node) recover(ctx context.Context, s metadata.Store, c catalog.Cluster, needed bool) (err error) {
	if !needed && n.opt.Data.ID != "" {
		needed, err = n.recovery.IsWanted(ctx, s, c)
	}
	switch {
	case err != nil:
		return err
	case needed:
		err = n.recovery.Step(ctx, s, c)
		if _, conflict := errors.AsType[*metadata.ConflictError](err); err == nil || conflict { // the next attempt reads the result
			return catalog.WaitError("the metadata is being recovered")
		}
		return err
	case n.recovery.Close():
		n.log.Info("the metadata is recovered; remove --recover-metadata, and restart the brokers one at a time")
		return n.spendFlags()
	}
	if n.opt.Data.ID != "" && time.Since(n.recovery.Began) < objectionTime {
		return catalog.WaitError("the metadata seems intact; waiting a moment for other brokers with --recover-metadata")
	}
	if n.hasGivenUpFile() && n.copies.HasCopyOf(c) { // the store is that of the given-up brokers
		return n.errGivenUp()
	}
	n.log.Warn("the metadata is intact, so --recover-metadata has no effect, now or at later starts; remove it")
	return nil
}

// checkOthers returns an error if another running broker has this one's address, or runs with a copy of its directory.
func (n *Node) checkOthers(ctx context.Context, s metadata.Store, id int32, restored bool) error {
	live, _, err := catalog.LiveBrokers(ctx, s)
	for _, b := range live {
		var refusal error
		switch {
		case b.ID != id && b.Peers == n.opt.Addresses.Peers:
			refusal = fmt.Errorf("%w: broker %d of the cluster runs with the same address, %s; give each broker its own in advertise",
				ErrRefused, b.ID, b.Peers)
		case b.ID != id:
			continue
		default:
			refusal = fmt.Errorf("%w: broker %d of the cluster runs at %s, and %s is a copy of its directory; "+
				"stop that broker first, or choose an empty directory to add another",
				ErrRefused, id, b.Peers, n.opt.Data.Path)
			silence := n.greet(ctx, b.ID, b.Peers)
			if silence == nil {
				return refusal
			}
			mayBeSlow := os.IsTimeout(silence) && b.Peers != n.opt.Addresses.Peers
			if !restored && !mayBeSlow { // the entry is that of this directory's last process, which has been killed
				continue
			}
		}
		if err := n.checkDead(ctx, s, b.ID); errors.Is(err, ErrRefused) {
			return refusal
		} else if err != nil {
			return err
		}
	}
	return err
}

// answerTime is how long a start waits for the greeting of another broker.
const answerTime = time.Second

// errOtherServer means that an address does not lead to the expected broker.
var errOtherServer = errors.New("another server has the address")

// greet returns nil if a broker of this cluster greets at its address.
func (n *Node) greet(ctx context.Context, broker int32, address string) error {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	nc, err := n.opt.Dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer func() { _ = nc.Close() }()
	from := nc.LocalAddr().(*net.TCPAddr)
	to := nc.RemoteAddr().(*net.TCPAddr)
	if own, ok := n.opt.Listener.(*net.TCPAddr); ok && own.Port == to.Port && (own.IP.Equal(to.IP) || own.IP.IsUnspecified() && from.IP.Equal(to.IP)) {
		return errOtherServer // it is this process, which does not greet yet
	}
	_ = nc.SetDeadline(time.Now().Add(answerTime))
	other, err := peer.Identify(nc)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("%w: %w", errNoGreeting, err)
	}
	if err == nil && (other.Broker != broker || other.Cluster != n.opt.Data.ClusterID) {
		return errOtherServer
	}
	return err
}

// hasProcess reports whether a broker greets at its address, or accepts the connection and stays silent. A broker that a
// recovery has given up does not count.
func (n *Node) hasProcess(ctx context.Context, id int32) bool {
	for _, m := range n.ClusterState().Members {
		if m.ID == id && !errors.Is(m.Down, errLostDirectory) {
			err := n.greet(ctx, id, m.Peers)
			return err == nil || errors.Is(err, errNoGreeting)
		}
	}
	return false
}

var errNoGreeting = errors.New("it accepts connections, but does not answer")

// withdrawAll stores that none of this broker's logs counts as in sync, because its directory is an older copy.
func (n *Node) withdrawAll(ctx context.Context, s metadata.Store, me int32) error {
	n.log.Warn("this data directory is from a backup, or has lost " + metacopy.FileName +
		"; its replicas count again when they have fetched the newer records, and partitions without another replica stay offline")
	limit, err := catalog.ReadLimit(ctx, s)
	if err != nil {
		return err
	}
	for {
		changes, err := catalog.Withdrawals(ctx, s, me)
		if err != nil || len(changes) == 0 {
			return err
		}
		for n := 0; err == nil && len(changes) > 0; changes = changes[n:] {
			n = limit.Changes(changes)
			err = catalog.ChangeParts(ctx, s, changes[:n])
		}
		if _, conflict := errors.AsType[*metadata.ConflictError](err); err != nil && !conflict {
			return err
		}
	}
}
