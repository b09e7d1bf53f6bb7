package service

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

// Gate returns what front ends log their clients in with.
func (s *Service) Gate() *gate.Gate { return s.gate }

// applyUsers makes the broker's newest users count.
func (s *Service) applyUsers() {
	s.applying.Lock()
	defer s.applying.Unlock()
	users := s.opt.Broker.Users().Current()
	anonymous := s.tuned.Load().Anonymous
	if anonymous == s.gate.Anonymous() && (users.IsEmpty() || users.HasUsersOf(s.users.Load())) {
		return
	}
	change := s.gate.Update(users, anonymous) // first, so that a client learns that its login has ended, and not only its rights
	s.SetAccess(users, change)
}

// needAdmin refuses a client that is neither an administrator among users, nor the user self.
func (c *Caller) needAdmin(users *access.Set, self string) *errcode.Error {
	switch name := c.User(); {
	case users.IsAdmin(name), name != "" && name == self:
		return nil
	case name == "":
		return c.refuse(access.ErrNoLogin)
	default:
		return c.refuse(errcode.New(errcode.NotAllowed,
			fmt.Sprintf("user %s is not an administrator, and may not see or change users and rules", name), "ask an administrator"))
	}
}

// listUsers lists the users.
func (a userAdmin) listUsers(_ context.Context, _ request.ListUsers) ([]answer.User, *errcode.Error) {
	users := a.svc.users.Load()
	all := []answer.User{}
	if err := a.needAdmin(users, ""); err != nil {
		return nil, err
	}
	for _, u := range users.Users() {
		all = append(all, describeUser(u))
	}
	return all, nil
}

// userInfo describes a user, by default the client's own.
func (a userAdmin) userInfo(_ context.Context, r request.UserInfo) (answer.User, *errcode.Error) {
	name := r.Name
	users := a.svc.users.Load()
	switch {
	case name == "" && users.IsEmpty():
		return describeUser(&access.User{Admin: true}), nil
	case name == "" && a.User() == access.Local:
		return describeUser(users.User(access.Local)), nil
	}
	u, err := a.visibleUser(users, cmp.Or(name, a.User()))
	if err != nil {
		return answer.User{}, err
	}
	d := describeUser(u)
	if name == "" {
		d.Session = a.session()
	}
	return d, nil
}

// visibleUser returns a user to itself, or to an administrator.
func (a userAdmin) visibleUser(users *access.Set, name string) (*access.User, *errcode.Error) {
	if err := a.needAdmin(users, name); err != nil {
		return nil, err
	}
	return users.Copy(name)
}

func describeUser(u *access.User) answer.User {
	d := answer.User{
		Name: u.Name, Admin: u.Admin, Logins: []string{}, NKey: u.NKey, Certificate: u.Certificate,
		BytesIn: u.Quota.BytesIn, BytesOut: u.Quota.BytesOut, Connections: int(u.Quota.Connections), Rules: len(u.Rules),
	}
	for _, c := range u.Credentials() {
		d.Logins = append(d.Logins, c.Method)
	}
	d.Logins = slices.Compact(d.Logins)
	for _, id := range u.Identities {
		d.Identities = append(d.Identities, answer.Identity{Name: id.String(), Issuer: id.Issuer})
	}
	return d
}

// changeUser stores what change returns, if the client is an administrator or the user self.
func (a userAdmin) changeUser(ctx context.Context, name, self string, change func(*access.Set) (*access.User, *errcode.Error)) *errcode.Error {
	if err := a.needAdmin(a.svc.users.Load(), self); err != nil {
		return err
	}
	done, fault := a.broker.Links().Admit("users and rules are read-only")
	if fault != nil {
		return fault
	}
	defer done()
	defer a.svc.applyUsers()
	return a.broker.Users().Change(ctx, name, func(newest *access.Set) (*access.User, *errcode.Error) {
		if err := a.needAdmin(newest, self); err != nil { // such as the second of two clients that add the first user
			return nil, err
		}
		u, err := change(newest)
		if err == nil && u != nil {
			err = a.checkFollows(name, newest.Holder(name))
		}
		return u, err
	})
}

// checkFollows refuses a change to a copied user or to the rules for all users, because the mirror would undo it. u may be nil.
func (a userAdmin) checkFollows(name string, u *access.User) *errcode.Error {
	for mirror, l := range a.broker.Links().Current().Links {
		if l.Users && l.Role.Follows() && (name == access.Everybody || u != nil && u.Mirror == mirror) {
			return setting.ErrFollows("user "+name, mirror)
		}
	}
	return nil
}

// putUser adds or changes a user. A user that has logged in with its password may replace it; a stolen token must not
// lead to one.
func (a userAdmin) putUser(ctx context.Context, r request.PutUser) (d answer.ChangedUser, _ *errcode.Error) {
	self := ""
	if r == (request.PutUser{Name: a.User(), Password: r.Password}) && a.hasPasswordOf(r.Name) && r.Password != nil && *r.Password != "" {
		self = r.Name
	}
	providers, err := a.providersFor(ctx, r.Identities)
	if err != nil {
		return d, err
	}
	err = a.changeUser(ctx, r.Name, self, func(users *access.Set) (*access.User, *errcode.Error) {
		u, err := a.userToPut(users, r)
		if err == nil {
			err = changeIdentities(u, r.Identities, providers)
		}
		if err != nil {
			return nil, err
		}
		token := applyToUser(u, r)
		d.User = describeUser(u)
		d.NewToken = token
		return u, nil
	})
	return d, err
}

// hasPasswordOf reports whether the caller has logged in with the password of a user.
func (c *Caller) hasPasswordOf(user string) bool {
	return user == c.User() && c.as.Load().IsByPassword()
}

// userToPut returns the new user of a request, or a copy of the one that it changes.
func (a userAdmin) userToPut(users *access.Set, r request.PutUser) (*access.User, *errcode.Error) {
	switch {
	case !r.Add:
		return users.Copy(r.Name)
	case users.User(r.Name) != nil:
		return nil, errcode.New(errcode.UserExists, fmt.Sprintf("user %s exists", r.Name),
			"change it with trunkline user passwd or alter, where --token makes a new token")
	}
	return a.newUser(users, r.Name)
}

// CheckHTTPClient refuses a client on another machine if the HTTP port was opened to the network only for monitoring, and
// users have arrived since, through another broker or a mirror.
func (s *Service) CheckHTTPClient(address string) *errcode.Error {
	if s.tuned.Load().FirstUserRefusal == nil || !s.gate.HasUsers() || isLoopback(address) {
		return nil
	}
	return errcode.New(errcode.NotAllowed, "the server has users now, and its HTTP port is not configured for logins from other machines",
		"run trunkline-server -t on the server's machine, which names the missing options")
}

func isLoopback(address string) bool {
	from, _ := netip.ParseAddrPort(address)
	return from.Addr().Unmap().IsLoopback()
}

// checkFirstUser refuses a first user that a stranger adds, that would lock out the clients of a migration, or after which
// the server would refuse its next start.
func (c *Caller) checkFirstUser(users *access.Set, name string) *errcode.Error {
	if !users.IsEmpty() {
		return nil
	}
	if refusal := c.svc.tuned.Load().FirstUserRefusal; refusal != nil {
		return refusal
	}
	if c.User() == access.Local {
		return nil
	}
	if !isLoopback(c.Address()) {
		return c.refuse(errcode.New(errcode.NotAllowed, "the first user is added on a broker's machine",
			"connect there over loopback, or name the data directory with --data, or set auth.admin"))
	}
	if anonymous := c.svc.gate.Anonymous(); anonymous != "" && anonymous != name {
		return errcode.New(errcode.BadArgs,
			fmt.Sprintf("auth.anonymous_user is %s, which does not exist, so unauthenticated clients would be locked out", anonymous),
			fmt.Sprintf("first add the user %s with --admin", anonymous))
	}
	return nil
}

// applyToUser returns the new token, if the request makes one.
func applyToUser(u *access.User, r request.PutUser) (token string) {
	setIfGiven(&u.Admin, r.Admin)
	setIfGiven(&u.NKey, r.NKey)
	setIfGiven(&u.Certificate, r.Certificate)
	setIfGiven(&u.Quota.BytesIn, r.BytesIn)
	setIfGiven(&u.Quota.BytesOut, r.BytesOut)
	setIfGiven(&u.Quota.Connections, r.Connections)
	if r.Password != nil {
		u.Password = nil
		if *r.Password != "" {
			u.Password = access.NewPassword(*r.Password)
		}
	}
	if r.Token != nil {
		u.Token = ""
		if *r.Token {
			token, u.Token = access.NewToken()
		}
	}
	return token
}

func setIfGiven[T any](field, value *T) {
	if value != nil {
		*field = *value
	}
}

// deleteUser deletes a user and its rules, and returns what the user has owned.
func (a userAdmin) deleteUser(ctx context.Context, r request.DeleteUser) (answer.DeletedUser, *errcode.Error) {
	d := answer.DeletedUser{Name: r.Name}
	if users := a.svc.users.Load(); users.IsAdmin(a.User()) && users.User(r.Name) != nil {
		d.Ownership = a.svc.findOwned(ctx, r.Name)
	}
	err := a.changeUser(ctx, r.Name, "", func(users *access.Set) (*access.User, *errcode.Error) {
		_, err := users.Copy(r.Name)
		return nil, err
	})
	if err != nil {
		return answer.DeletedUser{}, err
	}
	for _, w := range d.Owned {
		a.svc.opt.Logger.Warn("work stops, because its owner was deleted", "user", r.Name, "work", w.String(), "repair", w.Repair)
	}
	return d, nil
}

// AddFirstAdmin adds an administrator if there are no users.
func (s *Service) AddFirstAdmin(ctx context.Context, name, password string) *errcode.Error {
	defer s.applyUsers()
	err := s.opt.Broker.Users().Change(ctx, name, func(users *access.Set) (*access.User, *errcode.Error) {
		if !users.IsEmpty() {
			return nil, errcode.New(errcode.UserExists, "there are users", "")
		}
		return &access.User{Name: name, Admin: true, Password: access.NewPassword(password)}, nil
	})
	if err == nil {
		s.gate.Changed(gate.Actor{User: access.Local, Address: "configuration"}, "USER ADD "+name+" admin=true", "")
	} else if err.Code == errcode.UserExists {
		return nil
	}
	return err
}

// changeRules adds or deletes rules. Adding a rule twice changes nothing, but deleting one that does not exist is an
// error, because the access that it should end would remain.
func (a userAdmin) changeRules(ctx context.Context, r request.ChangeRules) *errcode.Error {
	return a.changeUser(ctx, r.User, "", func(users *access.Set) (*access.User, *errcode.Error) {
		u, err := users.CopyHolder(r.User)
		if err != nil {
			return nil, err
		}
		if r.Delete {
			return u, deleteRules(u, r.Rules)
		}
		return u, addRules(u, r.Rules)
	})
}

func deleteRules(u *access.User, rules []access.Rule) *errcode.Error {
	for _, rule := range rules {
		at := slices.Index(u.Rules, rule)
		if at < 0 {
			return errcode.New(errcode.BadArgs, fmt.Sprintf("user %s has no rule to %s", u.Name, rule), "nothing was changed; trunkline acl ls lists the rules")
		}
		u.Rules = slices.Delete(u.Rules, at, at+1)
	}
	return nil
}

func addRules(u *access.User, rules []access.Rule) *errcode.Error {
	for _, rule := range rules {
		if err := rule.Check(); err != nil {
			return err
		}
		if rule.Deny && u.Admin {
			return errcode.New(errcode.BadArgs, fmt.Sprintf("user %s is an administrator, so deny rules do not apply", u.Name),
				"change that first with trunkline user alter")
		}
		if len(u.Rules) <= access.RulesMax && !slices.Contains(u.Rules, rule) { // one more is enough for the refusal
			u.Rules = append(u.Rules, rule)
		}
	}
	return nil
}

// listRules lists the rules of a user, or of all if the name is empty.
func (a userAdmin) listRules(_ context.Context, r request.ListRules) ([]answer.Rule, *errcode.Error) {
	users := a.svc.users.Load()
	all := []answer.Rule{}
	listed, err := a.visibleUsers(users, r.User)
	if err != nil {
		return nil, err
	}
	for _, u := range listed {
		for _, rule := range u.Rules {
			all = append(all, describeRule(u.Name, rule))
		}
	}
	return all, nil
}

// visibleUsers returns the holders of the rules that apply to a user, as visibleUser does. An empty name means all users.
func (a userAdmin) visibleUsers(users *access.Set, name string) ([]*access.User, *errcode.Error) {
	if err := a.needAdmin(users, name); err != nil {
		return nil, err
	}
	shared, _ := users.CopyHolder(access.Everybody) // it always exists
	switch name {
	case "":
		return users.Holders(), nil
	case access.Everybody:
		return []*access.User{shared}, nil
	}
	u, err := users.Copy(name)
	return []*access.User{shared, u}, err
}

func describeRule(user string, r access.Rule) answer.Rule {
	return answer.Rule{User: user, Action: string(r.Action), Resource: r.On.String(), Deny: r.Deny}
}

// testRule says whether a user may do something, and why.
func (a userAdmin) testRule(_ context.Context, r request.TestRule) (answer.Decision, *errcode.Error) {
	users := a.svc.users.Load()
	if _, err := a.visibleUser(users, r.User); err != nil {
		return answer.Decision{}, err
	}
	if err := r.Action.CheckResource(r.On); err != nil {
		return answer.Decision{}, err
	}
	if r.On.IsPrefix {
		return answer.Decision{}, errcode.New(errcode.BadArgs,
			fmt.Sprintf("%.64s is a prefix, which no request can name", r.On), "test a name that begins with it")
	}
	d := users.Decide(r.User, r.Action, r.On)
	result := answer.Decision{Allowed: d.Allowed, Reason: d.Reason}
	if d.Rule != nil {
		result.Rule = new(describeRule(r.User, *d.Rule))
		if slices.Contains(users.SharedRules(), *d.Rule) {
			result.Rule.User = access.Everybody
		}
	}
	return result, nil
}
