package roster

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestWatchSkipsACoordinatorOnlyWhileItReportsAFailure(t *testing.T) {
	now := time.Now()
	failure := errcode.New(errcode.StorageUnavailable, "the coordinator cannot be reached", "try again")
	for name, row := range map[string]struct {
		watched watchedPartition
		want    bool
	}{
		"no failure":                     {watchedPartition{}, false},
		"recent failure":                 {watchedPartition{failure: failure, retryAt: now.Add(time.Second)}, true},
		"retry is due":                   {watchedPartition{failure: failure, retryAt: now}, false},
		"confirmed read after a failure": {watchedPartition{retryAt: now.Add(time.Second)}, false},
	} {
		if got := row.watched.isBackingOff(now); got != row.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
