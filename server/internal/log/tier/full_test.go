package tier

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestStepStoresStartFromMetadataInManifest(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.upload()
		for start := range record.Offset(3) {
			f.storedStart = start
			_, err := f.log.Step(f.Context(), &Settings{Retention: noLimit, Local: noLimit})
			f.must(err)
			equal(f, "start in the bucket", f.stored().Start, start)
		}
	})
}

func TestTrimInFullStoreFailsAtFormerLeader(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.upload()
		depose(f)
		f.wantError(f.log.trimInFullStore(f.Context(), 2), errDeposed)
	})
}
