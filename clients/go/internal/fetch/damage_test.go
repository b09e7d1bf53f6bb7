package fetch

import (
	"context"
	"errors"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// verifier answers the calls of Verify with its errors, and then with nil.
type verifier struct {
	host
	errs  []error
	calls int
}

func (v *verifier) Verify(context.Context, string, partition.ID, record.Offset) error {
	if v.calls++; v.calls > len(v.errs) {
		return nil
	}
	return v.errs[v.calls-1]
}

func TestVerificationIsRetriedUntilTheLeaderAnswers(t *testing.T) {
	for _, row := range []struct {
		name  string
		errs  []error
		calls int
	}{
		{"lost connections", []error{fault.ErrLink, fault.ErrLink}, 3},
		{"final error", []error{fault.ErrLink, errors.New("damaged")}, 2},
	} {
		f, v := stoppedRequester(0).Fetcher, &verifier{errs: row.errs}
		p := f.partitions[0]
		f.host, p.verification.pending = v, true
		if f.verifyIfPending(t.Context(), p); v.calls != row.calls || !f.isWantedLocked(p) {
			t.Errorf("%s: %d calls, want %d; fetched again: %v", row.name, v.calls, row.calls, f.isWantedLocked(p))
		}
	}
}
