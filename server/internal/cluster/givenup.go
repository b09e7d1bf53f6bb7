package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// A recovery can give up brokers that are only unreachable. They may keep their own metadata store, so they learn of the
// recovery only from the recovered brokers. A broker asks only at the addresses that its own cluster has registered, and
// accepts no unsolicited dismissal. So a restored copy of the cluster that runs elsewhere cannot stop it.

// givenUpName is an empty file that keeps a broker from starting again after it has learned that it was given up.
const givenUpName = "given-up"

func (n *Node) errGivenUp() error {
	return fmt.Errorf("%w: a recovery of the metadata has given up %s as lost; to replace broker %d, start with its --broker-id and an empty directory; "+
		"if that was a mistake, recover again from this directory, in a new %s and with the brokers of that recovery as --lost-brokers",
		ErrRefused, n.opt.Data.Path, n.opt.Data.BrokerID, n.opt.Store.Place)
}

func (n *Node) hasGivenUpFile() bool {
	return vfs.MayExist(n.opt.Data.FS, filepath.Join(n.opt.Data.Path, givenUpName))
}

// IsGivenUp reports whether this process has learned that a recovery has given it up.
func (n *Node) IsGivenUp() bool { return n.givenUp.Load() }

// checkNotGivenUp permits only the recovery that undoes the dismissal.
func (n *Node) checkNotGivenUp() error {
	if !n.MayRecover() && n.hasGivenUpFile() {
		return n.errGivenUp()
	}
	return nil
}

// checkNotDismissed refuses a starting broker whose dismissal is in the store. The refusal is permanent, because at a
// later start the broker might reach only other given-up brokers, and form a second cluster with them.
func (n *Node) checkNotDismissed(ctx context.Context, s metadata.Store, c catalog.Cluster) error {
	isDismissed, err := n.copies.IsDismissed(ctx, s, c)
	if !isDismissed {
		return err
	}
	n.writeGivenUpFile()
	return n.errGivenUp()
}

// giveUp stops the server.
func (n *Node) giveUp() {
	if n.givenUp.Swap(true) {
		return
	}
	n.log.Error("a recovery has given up this broker, so it stops; the cluster lacks the records that only the given-up brokers have acknowledged")
	n.opt.Fail(n.errGivenUp())
	n.writeGivenUpFile()
}

func (n *Node) writeGivenUpFile() {
	if err := n.opt.Data.WriteFile(givenUpName, ""); err != nil {
		n.log.Warn("cannot note that this broker was given up; do not start it again", "err", err)
	}
}

// watchAbsent asks the absent brokers whether they have given up this broker, until ctx ends.
func (n *Node) watchAbsent(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	var busy, ignored sync.Map // by broker
	for more := true; more; more = backoff.AwaitTick(ctx, controlEvery) {
		for id, address := range n.absentAddresses() {
			if _, isBusy := busy.LoadOrStore(id, true); isBusy {
				continue
			}
			tasks.Go(func() {
				defer busy.Delete(id)
				dismissal, _ := n.mesh.Inquire(ctx, id, address, n.opt.Data.ID) // an absent broker is reported elsewhere
				if dismissal == "" || n.copies.Heed(dismissal) {
					return
				}
				if before, _ := ignored.Swap(id, dismissal); before != dismissal {
					n.log.Warn("a restored copy of this cluster runs at the address of a broker, and is ignored; stop one of the two clusters",
						"broker", id, "address", address)
				}
			})
		}
	}
}

// absentAddresses returns the other brokers that are not registered. Without the store, that may be any of them.
func (n *Node) absentAddresses() map[int32]string {
	lost := n.copies.Away()
	n.mu.Lock()
	defer n.mu.Unlock()
	all := make(map[int32]string)
	for _, b := range n.roster {
		_, isLive := n.live[b.ID]
		if !b.Removed && !b.IsLost() && (!isLive || cmp.Or(lost, n.away) != nil) {
			all[b.ID] = cmp.Or(n.known[b.ID], b.Address)
		}
	}
	maps.DeleteFunc(all, func(id int32, address string) bool { return id == n.Self().Broker || address == "" })
	return all
}
