//go:build linux || darwin

package server

import (
	"errors"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
)

func TestProbeHasNoNamesOnceThereAreUsers(t *testing.T) {
	data := &datadir.Dir{FS: vfs.OS(), Path: t.TempDir()}
	var h health
	h.data.Store(data)
	for _, hasUsers := range []bool{false, true} {
		if hasUsers && data.MarkUsers() != nil {
			t.Fatal("the directory was not marked")
		}
		for reason, serves := range map[error]bool{errors.New("payroll is offline"): false, errors.Join(web.Warnings{"payroll lags"}): true} {
			h.is(func(web.Probe) error { return reason })
			got := h.now(web.Probe{})
			if _, warns := errors.AsType[web.Warnings](got); warns != serves || strings.Contains(got.Error(), "payroll") == hasUsers {
				t.Errorf("with users %v, %q becomes %q", hasUsers, reason, got)
			}
		}
	}
}
