package service

import (
	"cmp"
	"context"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Owner returns the user whose rights apply at other brokers. It is empty while there are no users.
func (c *Caller) Owner() string {
	if c.svc.users.Load().IsEmpty() {
		return ""
	}
	return c.User()
}

// Reference works like Owner for state that outlives the request. A later user of the same name has another one.
func (c *Caller) Reference() string { return c.svc.users.Load().Reference(c.Owner()) }

// ActingUser returns the user whose rights apply to state with a Reference. What is older than the first user has no
// owner, and continues without limits.
func (s *Service) ActingUser(reference string) string {
	return s.users.Load().Resolve(cmp.Or(reference, access.Local))
}

// newUser returns a user that is about to be added. The first user needs no id.
func (a userAdmin) newUser(users *access.Set, name string) (*access.User, *errcode.Error) {
	u := &access.User{Name: name}
	if users.IsEmpty() {
		return u, a.checkFirstUser(users, name)
	}
	u.ID = access.NewID(name, datadir.RandomID())
	return u, nil
}

// exportGroup returns a group for a backup.
func (a backupAdmin) exportGroup(ctx context.Context, name string) (backup.Group, *errcode.Error) {
	g, err := a.svc.opt.Groups.Export(ctx, name)
	return a.exported(g), err
}

// exported returns a group whose references to owners are valid in a backup.
func (a backupAdmin) exported(g backup.Group) backup.Group {
	g.Cluster = a.svc.ClusterID()
	g.TranslateOwners(a.svc.users.Load().Export)
	return g
}
