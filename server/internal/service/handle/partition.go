// Package handle has all that a front end sees of the log. The service returns a handle for a name that it has authorised.
// A handle is the log's own value under a type with few methods, so it costs nothing per record.
package handle

import (
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// Partition describes a partition. It can neither read nor write records.
type Partition commitlog.Partition

// OfPartition returns the handle of p. Two handles are equal if their partitions are.
func OfPartition(p *commitlog.Partition) *Partition { return (*Partition)(p) }

func (p *Partition) log() *commitlog.Partition { return (*commitlog.Partition)(p) }

// Address returns the topic and the partition, as in "orders/0".
func (p *Partition) Address() string { return p.log().Address() }

// LogStart returns the offset of the oldest record.
func (p *Partition) LogStart() record.Offset { return p.log().Log().LogStart() }

// ReadBound returns the end of the records that readers may see.
func (p *Partition) ReadBound() record.Offset { return p.log().ReadBound() }

// Delayed returns the read bound, and how many offsets from there on wait for an open transaction.
func (p *Partition) Delayed() (record.Offset, int64) { return p.log().Transactions().Delayed() }

// IsAfterEnd reports whether no reader can stand or wait at an offset.
func (p *Partition) IsAfterEnd(off record.Offset) bool { return p.log().IsAfterEnd(off) }

// Before returns the offset of the nth record before end, or the start of the log. Removed records do not count.
func (p *Partition) Before(end record.Offset, n int) record.Offset {
	return p.log().Removed().Last(p.LogStart(), end, int64(n))
}

// Count returns the number of offsets in [lo, hi) without transaction markers and aborted records.
func (p *Partition) Count(lo, hi record.Offset) int64 {
	return int64(max(hi-lo, 0)) - p.log().Transactions().Hidden(lo, hi)
}

// Truncations counts how often the log has lost records that readers may have seen.
func (p *Partition) Truncations() uint64 { return p.log().Truncations() }

// TruncatedSince returns the lowest end of the log since Truncations has returned count.
func (p *Partition) TruncatedSince(count uint64) (end record.Offset, truncated bool) {
	return p.log().TruncatedSince(count)
}

// Extent is a range of stored batches, which a socket can send without a copy.
type Extent = commitlog.Extent

// Aborted is an aborted transaction in a partition.
type Aborted = txnstate.Aborted
