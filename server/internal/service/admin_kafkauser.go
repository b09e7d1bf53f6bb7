package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Causes of errors about users for which Kafka has codes of its own.
var (
	ErrNoUsers    = errors.New("server has no users")
	ErrNoPassword = errors.New("user has no such password")
)

// The first user must be an administrator, and turns logins on. Kafka's requests cannot express that.
var errNoUsers = errcode.Wrap(errcode.NotSupported, ErrNoUsers, "this server has no users, so it admits everybody and has no ACLs",
	"first add an administrator with trunkline user add NAME --admin, and log in as that user")

// AuthorizeUsers refuses a client that may not see or change users with Kafka's requests.
func (c *Caller) AuthorizeUsers() *errcode.Error {
	users := c.svc.users.Load()
	if users.IsEmpty() {
		return errNoUsers
	}
	return c.needAdmin(users, "")
}

// staleUsersWait is how long a list waits for the metadata store.
const staleUsersWait = 2 * time.Second

func (a userAdmin) readUsers(ctx context.Context, r ReadUsers) (*access.Set, *errcode.Error) {
	if r.OnlyACLs && !a.svc.users.Load().IsEmpty() {
		if err := a.Authorize(access.KafkaDescribe, Cluster()); err != nil {
			return nil, err
		}
	} else if err := a.AuthorizeUsers(); err != nil {
		return nil, err
	}
	if r.MayBeStale {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, staleUsersWait)
		defer cancel()
	}
	if err := a.broker.Users().Refresh(ctx); err != nil && !r.MayBeStale {
		return nil, metadataError(err)
	}
	a.svc.applyUsers()
	return a.svc.users.Load(), nil
}

// changeKafkaUser changes a user that need not exist. As in Kafka, it begins with its first password, ACL or quota. It stays
// after its last, because tools replace these by deleting them first, and stored state refers to the user's id.
func (a userAdmin) changeKafkaUser(ctx context.Context, name string, change func(*access.Set, *access.User) *errcode.Error) *errcode.Error {
	if err := cmp.Or(a.AuthorizeUsers(), access.CheckHolder(name)); err != nil {
		return err
	}
	return a.changeUser(ctx, name, "", func(users *access.Set) (u *access.User, err *errcode.Error) {
		isNew := users.User(name) == nil && name != access.Everybody
		if isNew {
			u, err = a.newUser(users, name)
		} else {
			u, err = users.CopyHolder(name)
		}
		if err == nil {
			err = change(users, u)
		}
		if err != nil {
			return nil, err
		}
		if isNew && u.Password == nil && len(u.Rules) == 0 && u.Quota == (access.Quota{}) { // a deletion adds no user
			return nil, nil
		}
		return u, nil
	})
}

// kafkaAnonymous is Kafka's name for clients without a login.
const kafkaAnonymous = "ANONYMOUS"

// changeACLs audits each rule in a line of its own, because the length of a line is limited.
func (a userAdmin) changeACLs(ctx context.Context, r ChangeACLs) *errcode.Error {
	var changed []access.Rule
	err := a.changeKafkaUser(ctx, r.User, func(users *access.Set, u *access.User) *errcode.Error {
		if r.Delete {
			changed = deleteACLs(u, r.Rules)
			for _, rule := range changed {
				if err := users.CheckLifted(u, rule); err != nil {
					return err
				}
			}
			return nil
		}
		if r.User == kafkaAnonymous && a.svc.gate.Anonymous() != kafkaAnonymous {
			return errcode.New(errcode.BadArgs, "an ACL for User:ANONYMOUS would not apply to unauthenticated clients", "name the user in auth.anonymous_user")
		}
		before := len(u.Rules)
		err := addRules(u, r.Rules)
		changed = u.Rules[before:]
		return err
	})
	verb := "ADD"
	if r.Delete {
		verb = "DELETE"
	}
	for _, rule := range changed {
		a.audit(fmt.Sprintf("ACL %s %s %s %s deny=%t", verb, r.User, rule.Action, rule.On, rule.Deny), err)
	}
	return err
}

// deleteACLs deletes and returns the rules that Kafka's clients cannot distinguish from the given ones.
func deleteACLs(u *access.User, rules []access.Rule) (deleted []access.Rule) {
	named := make(map[access.ACL]bool)
	for _, rule := range rules {
		acl, _ := rule.ACL()
		named[acl] = true
	}
	u.Rules = slices.DeleteFunc(u.Rules, func(rule access.Rule) bool {
		if acl, ok := rule.ACL(); !ok || !named[acl] {
			return false
		}
		deleted = append(deleted, rule)
		return true
	})
	return deleted
}

func (a userAdmin) setVerifiers(ctx context.Context, r SetVerifiers) *errcode.Error {
	return a.changeKafkaUser(ctx, r.User, func(_ *access.Set, u *access.User) *errcode.Error {
		for mechanism, v := range r.Verifiers {
			if v.IsEmpty() && u.Iterations(mechanism) == 0 {
				return errcode.Wrap(errcode.BadArgs, ErrNoPassword, fmt.Sprintf("user %s has no password for %s", r.User, mechanism),
					"nothing was changed; describe the user to see its mechanisms")
			}
		}
		for mechanism, v := range r.Verifiers {
			u.Password = u.Password.With(mechanism, v)
		}
		return nil
	})
}

func (a userAdmin) setRates(ctx context.Context, r SetRates) *errcode.Error {
	return a.changeKafkaUser(ctx, r.User, func(_ *access.Set, u *access.User) *errcode.Error {
		setIfGiven(&u.Quota.BytesIn, r.BytesIn)
		setIfGiven(&u.Quota.BytesOut, r.BytesOut)
		return nil
	})
}
