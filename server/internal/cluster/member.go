package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/metacopy"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// stayRegistered keeps the broker in the list of those that run. When the metadata plugin has ended, the session of the
// next process takes over, so that the other brokers notice nothing.
func (n *Node) stayRegistered(ctx context.Context) {
	before := metadata.NoSession
	for reported := ""; ctx.Err() == nil; {
		session, err := n.register(ctx, before)
		if err == nil {
			reported = ""
			n.setSession(session.ID())
			before = session.ID()
			n.watchSession(ctx, session)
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
		sleep(ctx, retryPause)
	}
}

const (
	// renewEvery is the longest time between two checks that the metadata store can be changed.
	renewEvery = 2 * time.Second
	// renewTime limits such a check.
	renewTime = 3 * time.Second
)

// watchSession returns when the session is lost or ctx has ended. Meanwhile it notes whether the metadata store
// answers, and renews the lease of the leaders.
func (n *Node) watchSession(ctx context.Context, s metadata.Session) {
	incarnation := n.Self().Incarnation
	for {
		short, cancel := context.WithTimeout(ctx, renewTime)
		lease, err := s.Renew(short)
		cancel()
		pause := retryPause
		if n.setAway(err); err == nil {
			n.replicas.Registered(incarnation, lease)
			pause = min(renewEvery, time.Until(lease)/4)
		}
		select {
		case <-time.After(pause):
		case <-s.Lost():
			return
		case <-ctx.Done():
			return
		}
	}
}

func (n *Node) setAway(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.away = err
}

// register begins a session and makes it that of the broker's entry.
func (n *Node) register(ctx context.Context, before metadata.SessionID) (metadata.Session, error) {
	s, err := n.store(ctx)
	if err != nil {
		return nil, err
	}
	live, _, err := catalog.LiveBrokers(ctx, s)
	if err != nil {
		return nil, err
	}
	me := *n.self.Load()
	at := slices.IndexFunc(live, func(b catalog.LiveBroker) bool { return b.ID == me.ID })
	// An entry can be that of an earlier process that was killed. Without an entry, the session has ended: others may
	// have taken the broker for dead.
	if at < 0 && before != metadata.NoSession {
		if me, err = n.renew(ctx, s, me); err != nil {
			return nil, err
		}
	}
	session, err := s.Session(ctx)
	if err != nil {
		return nil, err
	}
	if d, err := s.Describe(ctx); err == nil { // otherwise the configured time counts
		n.mu.Lock()
		n.granted = d.SessionTimeout
		n.mu.Unlock()
	}
	entry := catalog.LiveBroker{
		ID: me.ID, Incarnation: me.Incarnation, Address: n.opt.Addresses.Clients, Peers: n.opt.Addresses.Peers, HTTP: n.opt.Addresses.HTTP, Level: Level, Software: n.opt.Software,
		Session: session.ID(),
	}
	owner := metadata.NoSession
	if at >= 0 {
		owner = live[at].Session
	}
	done, err := catalog.Register(ctx, s, entry, me, owner)
	if err == nil && !done {
		err = n.whyNot(ctx, s, me)
	}
	if err != nil {
		return nil, errors.Join(err, session.Close())
	}
	return session, nil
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
	brokers, err := catalog.Brokers(ctx, s)
	if err != nil {
		return err
	}
	for _, b := range brokers {
		if b.ID != me.ID || b.Version == me.Version {
			continue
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
	for ctx.Err() == nil {
		if err := n.followOnce(ctx); ctx.Err() == nil {
			n.log.Debug("the list of brokers is read again", "err", err)
		}
		sleep(ctx, retryPause)
	}
}

// followOnce always ends with an error.
func (n *Node) followOnce(ctx context.Context) error {
	s, err := n.store(ctx)
	if err != nil {
		return err
	}
	for {
		live, revision, err := catalog.LiveBrokers(ctx, s)
		if err != nil {
			return err
		}
		n.setLive(live)
		if err := n.await(ctx, s, revision); err != nil {
			return err
		}
	}
}

// await returns when the list of running brokers has changed.
func (n *Node) await(ctx context.Context, s metadata.Store, after metadata.Revision) error {
	w, err := s.Watch(ctx, catalog.LivePrefix, after)
	if err != nil {
		return err
	}
	defer func() { _ = w.Close() }()
	_, err = w.Next(ctx)
	return err
}

// setLive replaces the list of running brokers. The connection to a broker that is missing stays: it may only have lost
// its session, and the connection itself shows whether the broker can be reached.
func (n *Node) setLive(live []catalog.LiveBroker) {
	n.mu.Lock()
	before := n.live
	moved := len(live) != len(before)
	n.live = make(map[int32]catalog.LiveBroker, len(live))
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
	// An earlier version would take the second connection for a replacement of the first.
	maps.DeleteFunc(known, func(id int32, _ string) bool {
		at := slices.IndexFunc(live, func(b catalog.LiveBroker) bool { return b.ID == id })
		return at >= 0 && live[at].Level < broker.ReplicasLevel || at < 0 && n.fetches.Link(id) == nil
	})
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

// View implements broker.Cluster. It includes the brokers that were running since the start of this one.
func (n *Node) View() broker.View {
	lost := n.copies.Away()
	n.mu.Lock()
	defer n.mu.Unlock()
	v := broker.View{Controller: n.controller, Level: n.level, Away: cmp.Or(lost, n.away), Lost: lost != nil}
	for _, b := range n.live {
		v.Members = append(v.Members, broker.Member{LiveBroker: b, Registered: true})
	}
	for id, address := range n.known {
		if _, runs := n.live[id]; !runs {
			v.Members = append(v.Members, broker.Member{LiveBroker: catalog.LiveBroker{ID: id, Peers: address}})
		}
	}
	for i := range v.Members {
		m := &v.Members[i]
		if m.ID == n.Self().Broker {
			continue
		}
		if l := n.mesh.Link(m.ID); l != nil {
			m.Down = l.Down()
		} else {
			m.Down = errors.New("it is not running")
		}
	}
	slices.SortFunc(v.Members, func(a, b broker.Member) int { return cmp.Compare(a.ID, b.ID) })
	v.Unreachable = n.unreachableLocked(v)
	return v
}

func (n *Node) countCallers(by int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.callers += by
	n.uncalled = time.Time{}
}

// unreachableLocked returns an error if other brokers run, and none of them connects to this one. A dead broker seems
// to run until its session ends, so this takes as long, unless they refuse this broker.
func (n *Node) unreachableLocked(v broker.View) error {
	self := n.Self().Broker
	others := slices.DeleteFunc(slices.Clone(v.Members), func(m broker.Member) bool { return m.ID == self || !m.Registered })
	// If two brokers do not reach each other, only one of them reports it, so that clients keep the other.
	if n.callers > 0 || v.Away != nil || len(others) == 0 || len(others) == 1 && others[0].Down != nil && self < others[0].ID {
		n.uncalled = time.Time{}
		return nil
	}
	if n.uncalled.IsZero() {
		n.uncalled = time.Now()
	}
	if !slices.ContainsFunc(others, func(m broker.Member) bool { return !errors.Is(m.Down, peer.ErrRefused) }) {
		return fmt.Errorf("no other broker accepts broker %d: %w", self, others[0].Down)
	}
	if time.Since(n.uncalled) > max(n.opt.Timing.Session, n.granted)+controlEvery {
		return fmt.Errorf("no other broker reaches broker %d at its address %s", self, n.opt.Addresses.Peers)
	}
	return nil
}
