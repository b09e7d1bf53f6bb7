package limits

import (
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// wildRollup is a rollup whose subject has wildcards. An inventory knows only hashes of subjects, so it needs the
// records.
type wildRollup struct {
	pattern string
	offset  record.Offset
}

// RollsUp returns the offset below which the caller passes all messages to RollUp, and then calls RolledUp. It is
// mostly 0.
func (inv *Inventory) RollsUp() record.Offset {
	if len(inv.rollups) == 0 {
		return 0
	}
	return inv.rollups[len(inv.rollups)-1].offset
}

// RollUp removes a message if a later rollup matches its subject. It always returns true.
func (inv *Inventory) RollUp(off record.Offset, r *record.Record) bool {
	subject := jetstream.ReadStored(r, inv.topic, jetstream.Allowed{}).Subject
	if slices.ContainsFunc(inv.rollups, func(w wildRollup) bool { return off < w.offset && address.Match(w.pattern, subject) }) {
		inv.Remove(off, r)
	}
	return true
}

// RolledUp ends what RollsUp has begun.
func (inv *Inventory) RolledUp() { inv.rollups = nil }

// RollsUpOthers reports whether a record removes those of other subjects, if its stream allows rollups. Its writer needs the
// permission to delete.
func RollsUpOthers(r *record.Record) bool {
	m := jetstream.ReadStored(r, nil, jetstream.Allowed{Rollups: true})
	return m.Rollup == jetstream.RollupAll || m.Rollup == jetstream.RollupSubject && address.HasWildcard(m.Subject)
}
