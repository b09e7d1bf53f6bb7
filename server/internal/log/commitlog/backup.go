package commitlog

import (
	"encoding/json"

	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/view"
)

// DescribeForBackup returns what only the leader knows: from where on a Nats-TTL applies, and how far the cleaner has
// come in a compacted log.
func (p *Partition) DescribeForBackup(compacted bool) (l backup.CleanedLog, err error) {
	if l.TTLsFrom, err = p.ttlsFrom(); err != nil {
		return l, err
	}
	var progress Progress
	if compacted {
		progress, err = p.Progress()
	}
	leadership := p.Leadership()
	if !leadership.Leads {
		return l, errcode.New(errcode.StorageUnavailable, "the leader of "+p.Address()+" has changed", "try again")
	}
	if compacted {
		if progress.Reach == 0 {
			progress.First = p.HighWatermark()
		}
		l.LeaderEpoch, l.Compacted, l.Reach, l.Purged, l.Unsure = leadership.Since, progress.Cleaned, progress.Reach, progress.Purged, progress.First
	}
	return l, err
}

// ttlsFrom returns the offset below which a Nats-TTL has no effect, or 0 if the stream allows none.
func (p *Partition) ttlsFrom() (record.Offset, error) {
	if rules := p.Limits(); rules == nil || !rules.TTLs {
		return 0, nil
	}
	end, note := p.HighWatermark(), view.Note{} // first, because new rules are stored before the next record
	if err := p.CheckRemovals(p.Log()); err != nil || json.Unmarshal(p.removals.stored.Note(), &note) != nil || !note.Rules.TTLs {
		return end, err
	}
	return note.TTLsFrom, nil
}
