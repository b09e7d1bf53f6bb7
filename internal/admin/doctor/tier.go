package doctor

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// TierSum adds up tiered partitions.
type TierSum struct {
	Partitions, Failing                   int
	LocalBytes, RemoteBytes, BacklogBytes int64
	OnlyLocal                             int64 // offsets that are not uploaded, also those of the active segments
	BacklogSeconds                        int64 // the highest
	IsAttached                            bool  // at least one is
	IsPartial                             bool  // RemoteBytes lacks some
}

// Add adds the partitions in an answer to TOPIC INFO.
func (s *TierSum) Add(t *answer.Topic) {
	for _, p := range t.Partitions {
		if p.Tier == nil {
			s.IsPartial = s.IsPartial || t.Settings["tier"] == "on"
			continue
		}
		s.Partitions++
		s.LocalBytes += p.Tier.LocalBytes
		s.RemoteBytes += p.Tier.RemoteBytes
		s.BacklogBytes += p.Tier.BacklogBytes
		s.BacklogSeconds = max(s.BacklogSeconds, p.Tier.BacklogSeconds)
		s.IsAttached = s.IsAttached || p.Tier.Attached
		s.IsPartial = s.IsPartial || p.Tier.UploadedEnd < 0
		if p.Extent != nil && p.Tier.UploadedEnd >= 0 {
			s.OnlyLocal += int64(max(p.HighWatermark-p.Tier.UploadedEnd, 0))
		}
		if p.Tier.Error != "" {
			s.Failing++
		}
	}
}

// tiers shows the sizes. The brokers report the problems, which the check of the cluster has shown.
func (d *Report) tiers(s TierSum) {
	if s.Partitions == 0 {
		return
	}
	remote := humanize.IBytes(uint64(s.RemoteBytes))
	if s.IsPartial {
		remote = "at least " + remote
	}
	backlog := "no backlog"
	if s.BacklogBytes > 0 {
		backlog = fmt.Sprintf("a backlog of %s for %v", humanize.IBytes(uint64(s.BacklogBytes)), time.Duration(s.BacklogSeconds)*time.Second)
	}
	sizes := fmt.Sprintf("%s local, %s in object storage, %s", humanize.IBytes(uint64(s.LocalBytes)), remote, backlog)
	if s.OnlyLocal > 0 {
		sizes += fmt.Sprintf("; not uploaded yet: %s (trunkline tier release uploads all before a move)", words.Records(s.OnlyLocal))
	}
	const details = "trunkline topic info NAME shows each partition"
	switch {
	case s.Failing > 0:
		d.Note("tier", details, "%s; partitions with an error: %d", sizes, s.Failing)
	case s.IsPartial:
		d.Note("tier", details, "%s; some partitions wait for a leader or for the first response from object storage", sizes)
	default:
		d.OK("tier", "%s", sizes)
	}
}
