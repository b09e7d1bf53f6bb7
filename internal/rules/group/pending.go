package group

// Order numbers the changes that transactions stage in a group, from 1. A position has the Order of the newest change
// that it overrides, so the end of a transaction does not undo a later commit or seek.
type Order int64

// pendingKey is a partition of the topic with an id.
type pendingKey struct {
	Partition
	topicID string
}

// Order returns that of the newest change.
func (g *Group) Order() Order { return g.order }

// AddPending notes that a transaction may move a position. The partition is not assigned until RemovePending.
func (g *Group) AddPending(p Partition, topicID string, order Order) {
	if g.pending == nil {
		g.pending = make(map[pendingKey]int)
	}
	g.pending[pendingKey{p, topicID}]++
	g.order = max(g.order, order)
}

// RemovePending undoes one AddPending. The next Tick may assign the partition.
func (g *Group) RemovePending(p Partition, topicID string) {
	key := pendingKey{p, topicID}
	g.pending[key]--
	if g.pending[key] == 0 {
		delete(g.pending, key)
	}
}

func (g *Group) isPending(p Partition) bool {
	return g.pending[pendingKey{p, g.topics[p.Topic].ID}] > 0
}
