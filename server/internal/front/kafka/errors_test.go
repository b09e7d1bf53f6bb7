package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// A Kafka client may interpret any other code as "not written", and then resend a stored batch with new sequence
// numbers.
func TestUnknownOutcomesAreTimeouts(t *testing.T) {
	for _, row := range errcode.Table {
		err := errcode.Wrap(row.Code, handle.ErrNotLeader, "", "")
		if got := code(err); row.Outcome == errcode.Unknown && row.Code != errcode.SequenceUnknown && got != kerr.RequestTimedOut.Code {
			t.Errorf("%s is %v", row.Code, kerr.ErrorForCode(got))
		}
	}
}
