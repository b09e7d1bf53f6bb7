package roster

import (
	"context"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/share"
)

var callShare = newCall("share", func(ctx context.Context, _ *Roster, c *term, a shareArgs) (share.Reply, *errcode.Error) {
	return c.Share(ctx, &a.Request)
})

type shareArgs struct {
	target
	share.Request
}

// Share calls the method of the group's coordinator, because share consumers send their requests to the leaders.
func (r *Roster) Share(ctx context.Context, request *share.Request) (share.Reply, *errcode.Error) {
	cp, fault := r.Find(ctx, request.Group, false)
	if fault != nil {
		return share.Reply{}, fault
	}
	reply, fault := callShare.askUntilMoved(ctx, cp, shareArgs{target{cp.id}, *request})
	if fault != nil {
		return share.Reply{}, fault
	}
	if err := reply.Check(request); err != nil {
		return share.Reply{}, errcode.From(err, errcode.StorageUnavailable)
	}
	return reply, nil
}
