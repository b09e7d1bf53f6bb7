package text

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestSubscriptionReportsErrorsToNATSLibrariesOnlyAtItsEnd(t *testing.T) {
	offline := errcode.New(errcode.StorageUnavailable, "t/0 is offline", "")
	c, sub := listener(t, 1<<20)
	sub.f.Opt.Library = true
	sub.Report(offline)
	if isClosed(sub.core.Done()) {
		t.Error("a temporary error ended the subscription")
	}
	sub.Refuse(offline)
	sub.Refuse(offline)
	got := output(c)
	if !strings.HasPrefix(got, "-ERR 'Permissions Violation for Subscription to \"_INBOX.>\"") ||
		strings.Count(got, "-ERR") != 1 || !isClosed(sub.core.Done()) {
		t.Errorf("a refusal is reported as %q, or the subscription continues", got)
	}

	c, sub = listener(t, 1<<20)
	sub.Refuse(offline)
	if got := output(c); !strings.HasPrefix(got, "-ERR ASYNC STORAGE_UNAVAILABLE 'SUB _INBOX.>: ") || isClosed(sub.core.Done()) {
		t.Errorf("another client gets %q, or its subscription ends", got)
	}
}
