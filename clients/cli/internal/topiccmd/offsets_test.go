package topiccmd

import (
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestOffsetErrorNamesTheRangeOnlyIfThatIsTheCause(t *testing.T) {
	for code, want := range map[errcode.Code]string{
		errcode.OffsetOutOfRange:   "the partition has the offsets 3 to 9",
		errcode.StorageUnavailable: "trunkline get t/0@1h shows the cause",
	} {
		err := offsetError("t/0@1h", trunkline.PartitionOffset{Error: code, LogStart: 3, HighWatermark: 9})
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", code, err)
		}
	}
}
