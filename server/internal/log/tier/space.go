package tier

import "time"

// Space says how full the disk with the logs is.
type Space int

// The disk is tight with less than a quarter and less than tightBytes free, and scarce with half of that.
const (
	SpaceAmple  Space = iota
	SpaceTight        // segments are closed early, and all uploaded ones are evicted
	SpaceScarce       // also, publishers wait for the uploads

	tightBytes = 2 << 30
)

// Space measures the disk.
func (b *Bucket) Space() Space { return spaceOf(b.opt.Disk()) }

func spaceOf(free, size int64) Space {
	switch tight := min(size/4, tightBytes); {
	case free < tight/2:
		return SpaceScarce
	case free < tight:
		return SpaceTight
	}
	return SpaceAmple
}

const (
	// On a tight disk, an open segment takes at most this part of the free space. The limit falls as the disk fills, so
	// the open segments of many partitions do not use it up.
	segmentsPerFreeSpace = 64
	// earlyBytesMin keeps a full disk from making an object of each record.
	earlyBytesMin = 64 << 10
)

// CrowdsDisk reports whether the open segment must end early, because only closed ones can leave a tight disk. It is cheap
// enough for each write.
func (l *Log) CrowdsDisk() bool {
	bytes, _ := l.files.ActiveBytes()
	if bytes < earlyBytesMin || l.identity.IsAttached || l.HasBacklog() {
		return false
	}
	free, size := l.tightestDisk()
	return spaceOf(free, size) != SpaceAmple && bytes > free/segmentsPerFreeSpace
}

// diskReport describes the tight disk of a follower.
type diskReport struct {
	free, size int64
	received   time.Time
}

// DiskReportPause is the time between two reports of a broker whose disk is tight.
const DiskReportPause = time.Second

func (r *diskReport) isRecent() bool { return r != nil && time.Since(r.received) < 10*DiskReportPause }

// NoteTightFollower makes the leader treat a follower's disk like its own, because followers only copy its evictions.
func (l *Log) NoteTightFollower(free, size int64) {
	known := l.follower.Load()
	if known == nil || free <= known.free || time.Since(known.received) > 2*DiskReportPause {
		l.follower.Store(&diskReport{free, size, time.Now()})
	}
}

// tightestDisk describes the disk of the replica that needs evictions most.
func (l *Log) tightestDisk() (free, size int64) {
	free, size = l.bucket.opt.Disk()
	if r := l.follower.Load(); r.isRecent() && (spaceOf(free, size) == SpaceAmple || r.free < free) {
		return r.free, r.size
	}
	return free, size
}
