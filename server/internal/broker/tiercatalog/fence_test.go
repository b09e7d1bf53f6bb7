package tiercatalog

import (
	"io"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

func TestTakeoverWatchReloadsUntilLeadersHaveSeenTakeover(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		log     fakeLog
		reloads int
	}{
		"takeover":       {unchanged, fakeLog{}, 1},
		"no takeover":    {func(f *fixture) { f.store.Remove(takeoverKey) }, fakeLog{}, 0},
		"attached":       {attach, fakeLog{}, 0},
		"failed reload":  {unchanged, fakeLog{reloadErr: io.EOF}, 2},
		"fenced":         {unchanged, fakeLog{reloadErr: io.EOF, status: tier.Status{Conflict: io.EOF}}, 1},
		"leader retries": {unchanged, fakeLog{reloadErr: io.EOF, status: tier.Status{Problem: io.EOF}}, 1},
	} {
		runRow(t, name, func(f *fixture) {
			f.led = []LeaderLog{&row.log}
			f.store.Write(takeoverKey, []byte("x"))
			row.prepare(f)
			w := takeoverWatch{tiering: f.tiering}
			for range 3 {
				f.must(w.round(f.Context()))
				f.wait(takeoverPause / 2)
			}
			equal(f, "reloads", row.log.reloads, row.reloads)
		})
	}
}
