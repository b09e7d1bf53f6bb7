package tier

import (
	"fmt"
	"testing"
	"time"
)

func TestStatusSeparatesColdUploadedAndWaitingRecords(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.decided = 4
		f.evictBelow(2)
		f.decided = 7
		f.wait(time.Minute)
		size := int64(len(batchAt(0, "value")))
		equal(f, "status", f.log.Status(), Status{
			LocalStart: 2, LocalEnd: 7, LocalBytes: 5 * size, IsLoaded: true, Uploaded: 4, RemoteBytes: 4 * size, Objects: 2,
			StrandedFrom: 4, BacklogBytes: 2 * size, BacklogAge: time.Minute,
		})
		equal(f, "cold bytes and objects", fmt.Sprint(f.log.Cold(2)), fmt.Sprint(2*size, 1))
	})
}
