package etcdserver

import (
	"io"
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/quorum"
)

// A commit of the database blocks the reads of a member, which must mostly answer even if each sync takes a second.
func TestConfigureLeavesSecondsBetweenCommitsOfTheDatabase(t *testing.T) {
	c, err := configure(quorum.MemberConfig{}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	if c.BackendBatchInterval.Seconds() < 4 {
		t.Errorf("the interval is %v", c.BackendBatchInterval)
	}
}
