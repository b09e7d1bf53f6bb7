package catalog

import (
	"cmp"
	"maps"
	"slices"
)

// Loads counts the partitions of the brokers that can get more, and chooses among them.
type Loads map[int32]*load

type load struct {
	leaders, replicas int
	seconds           map[int32]int // how often this broker is the next leader after another
}

// NewLoads returns loads without partitions.
func NewLoads(brokers []int32) Loads {
	l := make(Loads, len(brokers))
	for _, id := range brokers {
		l[id] = &load{seconds: make(map[int32]int)}
	}
	return l
}

// Count counts an existing partition.
func (l Loads) Count(replicas []int32) {
	for i := range replicas {
		l.countLast(replicas[:i+1])
	}
}

func (l Loads) countLast(replicas []int32) {
	of := l[replicas[len(replicas)-1]]
	if of == nil {
		return
	}
	switch of.replicas++; len(replicas) {
	case 1:
		of.leaders++
	case 2:
		of.seconds[replicas[0]]++
	}
}

// Leader chooses the broker that is the preferred leader of the fewest partitions, and counts one more.
func (l Loads) Leader() int32 {
	best := slices.MinFunc(slices.Sorted(maps.Keys(l)), func(a, b int32) int { return cmp.Compare(l[a].leaders, l[b].leaders) })
	l.countLast([]int32{best})
	return best
}

// Followers chooses up to n more replicas for a partition, and counts them. The second replicas of one leader's
// partitions differ, so that all other brokers share its work when it fails.
func (l Loads) Followers(replicas []int32, n int) []int32 {
	all := slices.Clone(replicas)
	for range n {
		free := slices.DeleteFunc(slices.Sorted(maps.Keys(l)), func(id int32) bool { return slices.Contains(all, id) })
		if len(free) == 0 {
			break
		}
		all = append(all, slices.MinFunc(free, func(a, b int32) int {
			if by := cmp.Compare(l[a].seconds[all[0]], l[b].seconds[all[0]]); len(all) == 1 && by != 0 {
				return by
			}
			return cmp.Compare(l[a].replicas, l[b].replicas)
		}))
		l.countLast(all)
	}
	return all[len(replicas):]
}
