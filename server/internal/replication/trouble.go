package replication

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// Lag names the followers of a partition that are behind, although they are in the ISR. It cannot shrink below min.insync.
// It also names the followers with slow disks that are behind outside the ISR.
type Lag struct {
	catalog.PartID
	Brokers []int32 `json:"brokers"`
}

// Trouble lists the problems of the replicas of a broker.
type Trouble struct {
	Lagging  []Lag    // of the partitions that it leads
	Refusing []string // describes those among them that refuse publishes
	Offline  []string // describes its replicas that cannot be used
}

// Trouble examines the replicas of this broker.
func (m *Manager) Trouble() (t Trouble) {
	now := time.Now()
	for _, p := range m.allParts() {
		if err := p.failing.Load(); err != nil {
			t.Offline = append(t.Offline, fmt.Sprintf("its replica of %s is offline: %v", p.served.Address(), *err))
		} else if d := p.active.Load(); d != nil {
			d.replica.Inspect(func(r *replica.Replica) {
				if brokers := append(r.Lagging(now), r.SlowAndBehind(now)...); len(brokers) > 0 {
					t.Lagging = append(t.Lagging, Lag{p.id, brokers})
				}
				if err := r.CanPublish(now, replica.AcksAll); errors.Is(err, replica.ErrTooFewInSync) {
					t.Refusing = append(t.Refusing, fmt.Sprintf("%s refuses publishes: %v", p.served.Address(), err))
				}
			})
		}
	}
	slices.Sort(t.Offline)
	slices.Sort(t.Refusing)
	return t
}

// OutOfSync returns the addresses of the partitions whose ISR lacks this incarnation of the broker. It leaves out
// replicas that are being added, partitions in which no running replica can lead, and those that a slow disk keeps up with.
func (m *Manager) OutOfSync() (all []string) {
	self := m.self()
	for _, p := range m.allParts() {
		a := p.assignment.Load()
		isNeeded := slices.Contains(a.Replicas, self.Broker) && !slices.Contains(a.Adding, self.Broker)
		isInSync := slices.Contains(a.InSync, self) && p.active.Load() != nil
		if isNeeded && !isInSync && !p.keepsUpAside() && countLive(a, m.lives) > 0 {
			all = append(all, p.served.Address())
		}
	}
	slices.Sort(all)
	return all
}
