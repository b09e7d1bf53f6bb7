package commitlog

import (
	"context"
	"errors"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/server/internal/runningsum"
)

// watchers are the readers that wait for new records. Each commit wakes all of them and waits for none.
type watchers struct {
	route  *router            // a remote leader reports its commits only while there are watchers
	closed <-chan struct{}    // ends await
	sums   runningsum.Trigger // see Partition.Arm

	mu   sync.Mutex
	list map[watcher]struct{}
}

// watcher is comparable. Its method must not block.
type watcher interface{ notify() }

// channelWatcher is the watcher for a channel with a buffer of one element.
type channelWatcher chan<- struct{}

func (s channelWatcher) notify() { wake.Raise(s) }

// Watch sends on c whenever the high watermark has moved, or the partition was trimmed or closed. It never blocks.
// c needs a buffer of one element, so that a change between two checks is not missed. Unwatch ends this.
func (p *Partition) Watch(c chan<- struct{}) { p.watchers.add(channelWatcher(c)) }

func (w *watchers) add(c watcher) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.list == nil {
		w.list = make(map[watcher]struct{})
	}
	w.list[c] = struct{}{}
	if remote := w.route.Load().remote; remote != nil && len(w.list) == 1 {
		remote.Follow(true)
	}
}

// Unwatch ends Watch.
func (p *Partition) Unwatch(c chan<- struct{}) { p.watchers.remove(channelWatcher(c)) }

func (w *watchers) remove(c watcher) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.list, c)
	if remote := w.route.Load().remote; remote != nil && len(w.list) == 0 {
		remote.Follow(false)
	}
}

// Arm marks a member of a sum at the next change of the partition's records, removals, size or settings, and when it goes
// offline or gets another leader. A change that a request has made is reported before the response. Arm returns false if the
// partition can change without a report, as it can unless this broker leads.
func (p *Partition) Arm(m runningsum.Marker) bool {
	p.watchers.sums.Arm(m)
	_, hasFiles := p.LocalLog().(lent)
	return hasFiles && p.HasLeader() && !p.rules.lacksInventory() && !p.IsTiered() && !p.UsesTransactions() && p.Down() == nil
}

// LogChanged implements logdir.OpenOptions.Changed. Arm depends on it.
func (p *Partition) LogChanged() { p.watchers.sums.Fire() }

func (w *watchers) wake() {
	w.sums.Fire()
	w.mu.Lock()
	defer w.mu.Unlock()
	for c := range w.list {
		c.notify()
	}
}

// errNotReady is the result of a wait for the inventory or for the followers that has taken too long.
var errNotReady = errors.New("its leader is still reading the log, or waits for its followers")

// await calls check whenever readers are woken, until it returns true or an error.
func (w *watchers) await(ctx context.Context, check func() (bool, error)) error {
	if done, err := check(); done || err != nil {
		return err
	}
	woken := make(chan struct{}, 1)
	w.add(channelWatcher(woken))
	defer w.remove(channelWatcher(woken))
	for {
		if done, err := check(); done || err != nil {
			return err
		}
		select {
		case <-woken:
		case <-ctx.Done():
			return errNotReady
		case <-w.closed:
			return errNotReady
		}
	}
}
