package tier

import (
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

func TestRecheckClearsDamageOfRestoredObject(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.evictBelow(6)
		for _, want := range []error{manifest.ErrDamaged, nil} {
			f.corrupt(1, 65) // the second call restores the byte
			f.wait(failureTime)
			_, err := f.read(f.Context(), 2)
			f.wantError(err, want)
			synctest.Wait()
			f.wantError(f.log.Status().Damage, want)
		}
	})
}
