package roster

import (
	"context"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

var callFollow = newCall("follow", serveFollow)

type followArgs struct {
	target
	Groups mirroring.Groups `json:"follow"`
}

func serveFollow(ctx context.Context, _ *Roster, c *term, a followArgs) ([]string, *errcode.Error) {
	return c.Follow(ctx, &a.Groups)
}

// Follow passes the groups of a mirror's source to their coordinator, see the method of Coordinator.
func (r *Roster) Follow(ctx context.Context, from mirroring.Groups) (kept []string, _ *errcode.Error) {
	name := catalog.StreamGroups(from.Stream)
	if from.Stream == "" && len(from.Groups) == 1 {
		name = from.Groups[0].Name
	} else if slices.ContainsFunc(from.Groups, func(g backup.Group) bool { return !strings.HasPrefix(g.Name, from.Stream+":") }) {
		return nil, errcode.New(errcode.BadArgs, "the groups may have different coordinators", "leave this request to mirrors")
	}
	cp, fault := r.Locate(ctx, name, true)
	if fault != nil {
		return nil, fault
	}
	return callFollow.askPatiently(ctx, r, followArgs{target{cp.id}, from})
}

var callReplace = newCall("replace", serveReplace)

type replaceArgs struct {
	target
	Group mirroring.Replacement `json:"replace"`
}

func serveReplace(ctx context.Context, _ *Roster, c *term, a replaceArgs) (termReply, *errcode.Error) {
	return termReply{c.id}, c.Replace(ctx, &a.Group)
}

// Replace passes a group of the primary cluster to its coordinator, see the method of Coordinator.
func (r *Roster) Replace(ctx context.Context, from mirroring.Replacement) *errcode.Error {
	cp, fault := r.Locate(ctx, from.Name, !from.IsDeleted)
	if fault == nil {
		_, fault = callReplace.ask(ctx, r, replaceArgs{target{cp.id}, from})
	}
	return fault
}
