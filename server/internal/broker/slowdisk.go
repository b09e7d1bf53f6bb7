package broker

import (
	"fmt"
	"time"
)

// SlowDisk describes a disk that is much slower than the disks of the other brokers.
type SlowDisk struct {
	Own, Others  time.Duration // median times of an fsync
	IsRecovering bool          // it is fast again, but not yet for long enough
}

// SlowDiskLag returns the committed records that this broker lacks. isSlow is false unless its disk is slow.
func (hc *HealthCheck) SlowDiskLag() (records int64, isSlow bool) {
	if state, _ := hc.peers.State(); state.SlowDisk == nil {
		return 0, false
	}
	_, records = hc.peers.cluster.Replicas().Backlog()
	return records, true
}

func (hc *HealthCheck) examineSpeed(f *findings, state ClusterState) {
	d := state.SlowDisk
	if d == nil {
		return
	}
	what := fmt.Sprintf("the disk of %s needs %s for an fsync, and the disks of the other brokers need %s",
		hc.data.Path, d.Own.Round(100*time.Microsecond), d.Others.Round(10*time.Microsecond))
	fix := "check or replace the disk, above all if the lag grows; see docs/reference/replication.md#slow-disks"
	if d.IsRecovering {
		what = fmt.Sprintf("the disk of %s was much slower than the disks of the other brokers, and has recovered", hc.data.Path)
		fix = "it is used again when it has been fast for a while; see docs/reference/replication.md#slow-disks"
	}
	if partitions, lag := hc.peers.cluster.Replicas().Backlog(); partitions > 0 {
		what += fmt.Sprintf("; partitions that continue without it: %d; records by which it lags: %d", partitions, lag)
	}
	f.add(problemDiskSlow, false, []string{what}, fix)
}
