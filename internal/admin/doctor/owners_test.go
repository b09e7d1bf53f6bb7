package doctor

import (
	"context"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

type serverWithOrphanedLetters struct{}

func (serverWithOrphanedLetters) Ask(context.Context, request.Admin) (any, error) {
	return answer.Ownership{Owned: []answer.OwnedWork{{Kind: answer.WorkDeadLetters, Name: "g"}}}, nil
}

func TestOwnersDoesNotClaimThatNoDeadLetterIsStuckYet(t *testing.T) {
	d := Report{source: serverWithOrphanedLetters{}}
	d.owners(t.Context())
	if len(d.findings) != 1 || !strings.Contains(d.findings[0].What, "the dead letters of group g are stuck") {
		t.Error(d.findings)
	}
}
