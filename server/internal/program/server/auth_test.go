//go:build linux || darwin

package server

import (
	"context"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestStandaloneServerRetriesItsFirstAdminOnlyAfterATimeout(t *testing.T) {
	for cause, want := range map[error]bool{context.DeadlineExceeded: true, syscall.ENOSPC: false} {
		if got := isTemporary(errcode.Wrap(errcode.MetadataUnavailable, cause, "", ""), false); got != want {
			t.Errorf("%v: temporary is %v", cause, got)
		}
	}
}
