package txn

import (
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Participants are the partitions and groups that a transaction changes. Those of a State are sorted, and are never
// changed in place.
type Participants struct {
	Partitions map[string][]partition.ID `json:"partitions,omitempty"` // by topic id
	Groups     []string                  `json:"groups,omitempty"`
}

// AddPartition adds a partition to the participants of a request.
func (p *Participants) AddPartition(topicID string, id partition.ID) {
	if p.Partitions == nil {
		p.Partitions = make(map[string][]partition.ID)
	}
	p.Partitions[topicID] = append(p.Partitions[topicID], id)
}

// Len returns the number of partitions and groups.
func (p Participants) Len() int {
	n := len(p.Groups)
	for _, ids := range p.Partitions {
		n += len(ids)
	}
	return n
}

// Sorted returns a copy in the form that a State has.
func (p Participants) Sorted() Participants { return Participants{}.union(p) }

func (p Participants) hasPartition(topicID string, id partition.ID) bool {
	_, found := slices.BinarySearch(p.Partitions[topicID], id)
	return found
}

// missing returns those of other that p does not have.
func (p Participants) missing(other Participants) (rest Participants) {
	for topicID, ids := range other.Partitions {
		for _, id := range ids {
			if !p.hasPartition(topicID, id) {
				rest.AddPartition(topicID, id)
			}
		}
	}
	for _, name := range other.Groups {
		if _, found := slices.BinarySearch(p.Groups, name); !found {
			rest.Groups = append(rest.Groups, name)
		}
	}
	return rest
}

func (p Participants) union(other Participants) Participants {
	all := Participants{Partitions: make(map[string][]partition.ID), Groups: merge(p.Groups, other.Groups)}
	maps.Copy(all.Partitions, p.Partitions)
	for topicID, ids := range other.Partitions {
		all.Partitions[topicID] = merge(p.Partitions[topicID], ids)
	}
	return all
}

func merge[T string | partition.ID](a, b []T) []T {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}
