package cluster

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/metacopy"
)

// stayRegistered keeps the broker in the list of those that run. When the metadata plugin has ended, the session of the
// next process takes over, so that the other brokers notice nothing.
func (n *Node) stayRegistered(ctx context.Context) {
	before := metadata.NoSession
	for reported := ""; ctx.Err() == nil; {
		session, entry, err := n.register(ctx, before)
		if err == nil {
			reported = ""
			n.setSession(session.ID())
			before = session.ID()
			n.watchSession(ctx, session, entry)
			if ctx.Err() != nil {
				_ = session.Close()
				return
			}
			continue
		}
		n.setAway(err)
		if text := err.Error(); text != reported && ctx.Err() == nil {
			n.log.Warn("this broker is not registered; will retry", "err", err)
			reported = text
		}
		_ = backoff.Sleep(ctx, retryPause) // the loop checks ctx
	}
}

const (
	// renewEvery is the longest time between two checks that the metadata store can be changed.
	renewEvery = 2 * time.Second
	// renewTime limits such a check.
	renewTime = 3 * time.Second
)

// watchSession returns when the session is lost or ctx has ended. Meanwhile it notes whether the metadata store
// answers, renews the lease of the leaders, and keeps the broker's entry up to date.
func (n *Node) watchSession(ctx context.Context, s metadata.Session, entry catalog.LiveBroker) {
	incarnation := n.Self().Incarnation
	var stopKeeping func() // nil unless a second goroutine renews the session
	defer func() {
		if stopKeeping != nil {
			stopKeeping()
		}
	}()
	for {
		switch isSlow := n.broker.Stretch(renewTime) > renewTime; { // one round may then outlast the session
		case isSlow && stopKeeping == nil:
			stopKeeping = keepAlive(ctx, s)
		case !isSlow && stopKeeping != nil:
			stopKeeping()
			stopKeeping = nil
		}
		short, cancel := context.WithTimeout(ctx, n.broker.Stretch(renewTime))
		lease, err := s.Renew(short)
		cancel()
		pause := retryPause
		if err != nil {
			n.setAway(err)
		} else {
			n.replicas.Registered(incarnation, lease)
			n.setAway(n.whyReadOnly(ctx))
			pause = renewPause(time.Until(lease))
			n.updateEntry(ctx, &entry)
		}
		select {
		case <-backoff.NextTick(pause):
		case done := <-n.announcements:
			n.updateEntry(ctx, &entry)
			close(done)
		case <-s.Lost():
			return
		case <-ctx.Done():
			return
		}
	}
}

// renewPause returns at most a quarter of a lease. Whole seconds let a renewal share its wake-ups with other periodic work.
func renewPause(lease time.Duration) time.Duration {
	pause := min(renewEvery, lease/4)
	return cmp.Or(pause.Truncate(time.Second), pause)
}

// whyReadOnly returns why the metadata store refuses changes although it renews sessions, or nil.
func (n *Node) whyReadOnly(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, n.broker.Stretch(time.Second))
	defer cancel()
	s, err := n.store(ctx)
	if err != nil { // the next renewal shows that
		return nil
	}
	d, _ := s.Describe(ctx) // the same
	for _, w := range d.Warnings {
		if w.ReadOnly {
			return errors.New(w.What)
		}
	}
	return nil
}

// Announce implements broker.Cluster.
func (n *Node) Announce(ctx context.Context) {
	done := make(chan struct{})
	select {
	case n.announcements <- done:
		<-done // updateEntry has a time limit
	case <-time.After(renewTime):
	case <-ctx.Done():
	}
}

// Secret implements broker.Cluster.
func (n *Node) Secret() []byte { return n.secrets[0] }

// StoredSecret implements broker.Cluster.
func (n *Node) StoredSecret() []byte {
	if n.storedSecret == nil {
		return n.Secret()
	}
	return n.storedSecret
}

// updateEntry stores in the broker's entry whether its disk is nearly full or slow, and which plugins it has.
func (n *Node) updateEntry(ctx context.Context, entry *catalog.LiveBroker) {
	next := *entry
	next.Full = n.opt.Data.Room() < 0
	next.SlowDisk = n.opt.Disk.IsAvoided()
	next.Plugins = n.broker.Plugins().Usable()
	if next.Full == entry.Full && next.SlowDisk == entry.SlowDisk && slices.Equal(next.Plugins, entry.Plugins) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, n.broker.Stretch(time.Second))
	defer cancel()
	if s, err := n.store(ctx); err == nil {
		if done, _ := catalog.Register(ctx, s, next, *n.self.Load(), entry.Session); done { // otherwise the next call repeats it
			*entry = next
		}
	}
}

func (n *Node) setAway(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.away = err
}

// register begins a session and makes it that of the broker's entry.
func (n *Node) register(ctx context.Context, before metadata.SessionID) (_ metadata.Session, entry catalog.LiveBroker, _ error) {
	s, err := n.store(ctx)
	if err != nil {
		return nil, entry, err
	}
	live, _, err := catalog.LiveBrokers(ctx, s)
	if err != nil {
		return nil, entry, err
	}
	me := *n.self.Load()
	at := slices.IndexFunc(live, func(b catalog.LiveBroker) bool { return b.ID == me.ID })
	// An entry can be that of an earlier process that was killed. Without an entry, the session has ended: others may
	// have taken the broker for dead.
	if at < 0 && before != metadata.NoSession {
		if me, err = n.renew(ctx, s, me); err != nil {
			return nil, entry, err
		}
	}
	session, err := s.Session(ctx)
	if err != nil {
		return nil, entry, err
	}
	defer keepAlive(ctx, session)()            // on a slow machine, the registration can outlast the session
	if d, err := s.Describe(ctx); err == nil { // otherwise the configured time counts
		n.mu.Lock()
		n.granted = d.SessionTimeout
		n.mu.Unlock()
	}
	entry = catalog.LiveBroker{
		ID: me.ID, Incarnation: me.Incarnation, Address: n.opt.Addresses.Clients, Peers: n.opt.Addresses.Peers, HTTP: n.opt.Addresses.HTTP,
		WebSocket: n.opt.Addresses.WebSocket, Level: broker.Level, Software: n.opt.Software, FollowerFetch: n.opt.FollowerFetch,
		Session: session.ID(), Plugins: n.broker.Plugins().Usable(), NoTier: !n.broker.Tiering().IsConfigured(),
	}
	entry.Kafka, entry.KafkaMore = catalog.EncodeKafka(n.opt.Addresses.Kafka)
	owner := metadata.NoSession
	if at >= 0 {
		owner = live[at].Session
	}
	done, err := catalog.Register(ctx, s, entry, me, owner)
	if err == nil && !done {
		err = n.whyNot(ctx, s, me)
	}
	if err == nil && at < 0 { // a fence may have been confirmed without this broker
		_, err = n.broker.Links().Load(ctx, s)
	}
	if err != nil {
		return nil, entry, errors.Join(err, session.Close())
	}
	return session, entry, nil
}

// keepAlive renews a session often, until stop is called.
func keepAlive(ctx context.Context, s metadata.Session) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var task sync.WaitGroup
	task.Go(func() {
		for backoff.Sleep(ctx, retryPause) == nil {
			// The store extends the session first, so a late confirmation must not delay the next attempt.
			short, cancel := context.WithTimeout(ctx, time.Second)
			_, _ = s.Renew(short) // watchSession reports a failure that lasts
			cancel()
		}
	})
	return func() { cancel(); task.Wait() }
}

// renew gives the broker a new incarnation.
func (n *Node) renew(ctx context.Context, s metadata.Store, me catalog.Broker) (catalog.Broker, error) {
	me.Incarnation++
	done, err := catalog.UpdateBroker(ctx, s, me)
	if err == nil && !done {
		err = n.whyNot(ctx, s, me)
	}
	if err != nil {
		return me, err
	}
	me.Version++
	n.self.Store(&me)
	return me, nil
}

// whyNot returns why the metadata store has refused a change of the broker's entries.
func (n *Node) whyNot(ctx context.Context, s metadata.Store, me catalog.Broker) error {
	brokers, err := catalog.ReadRoster(ctx, s)
	if err != nil {
		return err
	}
	for _, b := range brokers {
		if b.ID != me.ID || b.Version == me.Version {
			continue
		}
		if b.Removed {
			return errors.New("it was removed from the cluster")
		}
		if b.Process != me.Process {
			n.opt.Fail(metacopy.ErrReplaced)
			return metacopy.ErrReplaced
		}
		n.self.Store(&b) // the answer to an earlier attempt was lost
	}
	return errors.New("the entry of the broker has changed at the same time")
}

// follow keeps the list of running brokers and the connections to them.
func (n *Node) follow(ctx context.Context) {
	catalog.Watch(ctx, catalog.WatchOptions{
		Prefixes: []string{catalog.LivePrefix, catalog.StatesPrefix},
		Store:    n.store,
		Load:     n.loadBrokers,
		Failed:   func(err error) { n.log.Debug("the list of brokers is read again", "err", err) },
		Pause:    retryPause,
	})
}

// loadBrokers reads the brokers and their states. It stops the server if this one was removed.
func (n *Node) loadBrokers(ctx context.Context, s metadata.Store) (metadata.Revision, error) {
	live, revision, err := catalog.LiveBrokers(ctx, s)
	if err != nil {
		return 0, err
	}
	roster, err := catalog.ReadRoster(ctx, s)
	if err != nil {
		return 0, err
	}
	n.setRemoved(roster)
	if slices.ContainsFunc(roster, func(b catalog.Broker) bool { return b.ID == n.Self().Broker && b.Removed }) {
		n.log.Warn("this broker was removed from the cluster, and stops; its data directory can be deleted")
		n.awaitVoters(ctx, n.checkNoVote)
		_ = backoff.Sleep(ctx, leaveTime) // the command may have come to this broker, and wait for its answer
		n.opt.Fail(nil)
		<-ctx.Done()
		return 0, ctx.Err()
	}
	n.setLive(n.setRoster(roster, live))
	return revision, nil
}

// setRoster replaces the list of all brokers, and returns the live ones that were not removed.
func (n *Node) setRoster(roster []catalog.Broker, live []catalog.LiveBroker) []catalog.LiveBroker {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.roster = roster
	for _, b := range roster {
		isSame := func(l catalog.LiveBroker) bool { return l.ID == b.ID }
		switch {
		case b.Removed:
			live = slices.DeleteFunc(live, isSame)
			delete(n.known, b.ID)
		case slices.ContainsFunc(live, isSame):
			delete(n.absent, b.ID)
		case n.absent[b.ID].IsZero():
			n.absent[b.ID] = time.Now()
		}
	}
	return live
}

// setLive replaces the list of running brokers. The connection to a broker that is missing stays: it may only have lost
// its session, and the connection itself shows whether the broker can be reached.
func (n *Node) setLive(live []catalog.LiveBroker) {
	n.mu.Lock()
	before := n.live
	moved := len(live) != len(before)
	n.live = make(map[int32]catalog.LiveBroker, len(live))
	n.checked = time.Time{}
	for _, b := range live {
		n.live[b.ID] = b
		if b.ID != n.Self().Broker {
			n.known[b.ID] = b.Peers
		}
		old, was := before[b.ID]
		moved = moved || old.Address != b.Address
		if !was {
			n.log.Info("broker has joined", "broker", b.ID, "address", b.Address)
		}
	}
	for id := range before {
		if _, is := n.live[id]; !is {
			n.log.Warn("broker has left", "broker", id)
		}
	}
	known := maps.Clone(n.known)
	n.mu.Unlock()
	n.replicas.SetLive(live)
	n.mesh.Follow(known)
	n.fetches.Follow(known)
	for _, b := range live {
		if b.Incarnation != before[b.ID].Incarnation {
			n.mesh.Redial(b.ID)
			n.fetches.Redial(b.ID)
		}
	}
	if moved {
		n.clients.BrokersChanged()
	}
	n.once.Do(func() { close(n.listed) })
}
