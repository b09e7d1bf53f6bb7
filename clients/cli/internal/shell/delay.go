package shell

import (
	"context"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
)

// NoteDelays reports the records that wait for an open transaction, if there are any.
func (sh *Shell) NoteDelays(ctx context.Context, c *trunkline.Client, delays []words.Delay) {
	if len(delays) > 0 {
		sh.Note("%s", lookup.DelayNote(ctx, c, delays))
	}
}
