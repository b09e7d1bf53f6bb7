package conn

import (
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestSubscriptionReportsErrorsToNATSLibrariesOnlyAtItsEnd(t *testing.T) {
	offline := errcode.New(errcode.StorageUnavailable, "t/0 is offline", "")
	c, sub := listener(t, 1<<20)
	sub.f.opt.nats = true
	sub.reportAsync(offline)
	if c.srv.live.Len() != 1 {
		t.Error("a temporary error ended the subscription")
	}
	sub.refuse(offline)
	sub.refuse(offline)
	got := output(c)
	if !strings.HasPrefix(got, "-ERR 'Permissions Violation for Subscription to \"_INBOX.>\"") || strings.Count(got, "-ERR") != 1 || c.srv.live.Len() != 0 {
		t.Errorf("a refusal is reported as %q, and leaves %d subscriptions", got, c.srv.live.Len())
	}

	c, sub = listener(t, 1<<20)
	sub.refuse(offline)
	if got := output(c); !strings.HasPrefix(got, "-ERR ASYNC STORAGE_UNAVAILABLE 'SUB _INBOX.>: ") || c.srv.live.Len() != 1 {
		t.Errorf("another client gets %q, and has %d subscriptions", got, c.srv.live.Len())
	}
}
