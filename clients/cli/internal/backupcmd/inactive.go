package backupcmd

import (
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
)

// inactiveTopics describes the topics that no backup contains, although they may have the only copy of their records.
func inactiveTopics(all *backup.Topics) (reasons []error) {
	for _, name := range all.Restoring {
		reasons = append(reasons, fmt.Errorf("topic %s is left out, because its restore is incomplete", name))
	}
	for _, name := range all.Kept {
		reasons = append(reasons, fmt.Errorf(
			"topic %s is left out, because it is the inactive copy of a topic that was deleted, or lost in a failover; see trunkline doctor", name))
	}
	return reasons
}

// errInactive returns nil unless a stored run lacks inactive topics without the operator's consent.
func (b *backingUp) errInactive(r *run) error {
	if b.skipsInactive || len(b.inactive) == 0 {
		for _, reason := range b.inactive {
			b.note("%v", reason)
		}
		return nil
	}
	advice := fmt.Errorf("run %d is stored without %s; activate or delete such topics, or accept this with --skip-inactive",
		r.Number, count(len(b.inactive), "inactive topic"))
	return errors.Join(append(b.inactive, advice)...)
}
