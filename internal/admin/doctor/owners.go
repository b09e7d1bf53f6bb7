package doctor

import (
	"context"
	"errors"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// owners reports the work that has stopped because its owner was removed, or lacks a permission.
func (d *Report) owners(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*Patience)
	defer cancel()
	stopped, err := ask(ctx, d.source, request.ListOwned{})
	isForbidden := errors.Is(err, errcode.Of(errcode.NotAllowed)) // the check of the cluster reports the same permission
	if isForbidden || d.isUnchecked("owners", "the owners of streams and groups", err) {
		return
	}
	for _, w := range stopped.Owned {
		switch w.Kind {
		case answer.WorkSchedules, answer.WorkDeadLetters: // no message may be waiting yet
			d.Warn("owners", w.Repair, "%s are stuck as soon as any are due: %s", w, w.Error)
		case answer.WorkTransform:
			d.Fail("owners", w.Repair, "%s rejects publishers who may not produce to its results: %s", w, w.Error)
		default:
			d.Fail("owners", w.Repair, "%s cannot continue: %s", w, w.Error)
		}
	}
	for _, what := range stopped.Unchecked {
		d.Note("owners", fixRetry, "not checked: %s", what)
	}
}
