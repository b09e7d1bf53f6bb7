package tier

import (
	"testing"
	"time"
)

func TestSpaceOfAppliesLowerOfBothLimits(t *testing.T) {
	for name, row := range map[string]struct {
		free, size int64
		want       Space
	}{
		"unknown disk":    {0, 0, SpaceAmple},
		"a quarter":       {250, 1000, SpaceAmple},
		"below a quarter": {249, 1000, SpaceTight},
		"an eighth":       {125, 1000, SpaceTight},
		"below an eighth": {124, 1000, SpaceScarce},
		"large disk":      {2 << 30, 1 << 40, SpaceAmple},
	} {
		equal(t, name, spaceOf(row.free, row.size), row.want)
	}
}

func TestTightestDiskUsesRecentReportsOfFollowers(t *testing.T) {
	for name, row := range map[string]struct {
		own  int64
		age  time.Duration
		want int64
	}{
		"follower is tighter": {200, 9 * time.Second, 100},
		"leader is tighter":   {50, 0, 50},
		"old report":          {1000, 10 * time.Second, 1000},
	} {
		runRow(t, name, func(f *fixture) {
			f.freeBytes = row.own
			f.log.NoteTightFollower(100, 1000)
			f.log.NoteTightFollower(150, 1000)
			f.wait(row.age)
			free, _ := f.log.tightestDisk()
			equal(f, "free bytes", free, row.want)
		})
	}
}
