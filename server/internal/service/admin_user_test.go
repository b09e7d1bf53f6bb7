package service

import (
	"fmt"
	"log/slog"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
	"github.com/trunkline-mq/trunkline/server/test/harness/membroker"
)

func TestOnlyAdministratorsManageUsersAndBackups(t *testing.T) {
	f := withoutTopics(t)
	c := f.allow("all")
	password := new("a long password")
	expectCode(t, "own password after another login", f.do(c, request.PutUser{Name: "alice", Password: password}), errcode.NotAllowed)
	c.SetLogin(passwordLogin(t, c.User()))
	for _, r := range []request.Admin{
		request.ListUsers{}, request.UserInfo{Name: "bob"}, request.ListRules{}, request.ListRules{User: "bob"}, request.TestRule{User: "bob"},
		request.PutUser{Name: "bob", Password: password}, request.PutUser{Name: "alice", Password: password, Admin: new(true)},
		request.PutUser{Name: "alice", Password: new("")}, request.DeleteUser{Name: "alice"}, request.ChangeRules{User: "alice"},
		ReadUsers{}, ChangeACLs{User: "alice"}, SetVerifiers{User: "alice"}, SetRates{User: "alice"},
	} {
		expectCode(t, fmt.Sprintf("%T%[1]v", r), f.do(c, r), errcode.NotAllowed)
		expectCode(t, fmt.Sprintf("%T without a login", r), f.do(f.svc.NewClient("", nil), r), access.ErrNoLogin.Code)
	}
	expectCode(t, "own user", f.do(c, request.UserInfo{}), "")
	expectCode(t, "own rules", f.do(c, request.ListRules{User: "alice"}), "")
	for user, want := range map[string]errcode.Code{"alice": errcode.NotAllowed, "": access.ErrNoLogin.Code} {
		c := f.svc.NewClient(user, nil)
		expectCode(t, "backup", errorOf(c.Backup(t.Context(), request.Backup{})), want)
		expectCode(t, "restore", errorOf(c.Restore(t.Context(), request.Restore{Word: "PART"})), want)
	}
}

func TestFirstUserIsAddedOnlyOverLoopback(t *testing.T) {
	for from, want := range map[string]errcode.Code{"127.0.0.1:1": "", "[::1]:1": "", "192.0.2.1:1": errcode.NotAllowed, "": errcode.NotAllowed} {
		c := withoutTopics(t).svc.NewCaller("")
		c.SetAddress(from)
		expectCode(t, from, errorOf(userAdmin{c}.newUser(access.NewSet(), "root")), want)
	}
}

func TestChangesOfUsersApplyBeforeTheyReturn(t *testing.T) {
	f := withTopics(t)
	rules := membroker.Rules(t, "consume topic:t")
	acls := membroker.Rules(t, "kafka:read topic:t")
	add := request.PutUser{Name: "alice", Add: true}
	f.must(f.do(f.local, request.PutUser{Name: "root", Add: true, Admin: new(true), Token: new(true)}))
	f.must(f.do(f.local, add))
	owner := f.svc.NewCaller("alice").Reference()
	for _, step := range []struct {
		name       string
		request    request.Admin
		code       errcode.Code
		ownerReads bool
	}{
		{"add a rule", request.ChangeRules{User: "alice", Rules: rules}, "", true},
		{"add the rule again", request.ChangeRules{User: "alice", Rules: rules}, "", true},
		{"add the user again", add, errcode.UserExists, true},
		{"delete the rule", request.ChangeRules{User: "alice", Rules: rules, Delete: true}, "", false},
		{"delete the rule again", request.ChangeRules{User: "alice", Rules: rules, Delete: true}, errcode.BadArgs, false},
		{"add an ACL", ChangeACLs{User: "alice", Rules: acls}, "", true},
		{"delete another ACL", ChangeACLs{User: "alice", Rules: membroker.Rules(t, "kafka:read topic:u"), Delete: true}, "", true},
		{"delete the ACL", ChangeACLs{User: "alice", Rules: acls, Delete: true}, "", false},
		{"promote", request.PutUser{Name: "alice", Admin: new(true)}, "", true},
		{"deny an administrator", request.ChangeRules{User: "alice", Rules: membroker.Rules(t, "deny consume topic:t")}, errcode.BadArgs, true},
		{"delete the user", request.DeleteUser{Name: "alice"}, "", false},
		{"reuse the name", request.PutUser{Name: "alice", Add: true, Admin: new(true)}, "", false},
	} {
		expectCode(t, step.name, f.do(f.local, step.request), step.code)
		expect(t, step.name, groupAdmin{&f.local.Caller}.mayReadLetters(owner, "t"), step.ownerReads)
	}
}

func TestApplyToUserRemovesOnlyTheNamedCredential(t *testing.T) {
	for want, r := range map[string]request.PutUser{"true true": {}, "false true": {Password: new("")}, "true false": {Token: new(false)}} {
		u := access.User{Password: new(access.Password), Token: "t"}
		applyToUser(&u, r)
		expect(t, "has a password and a token", fmt.Sprint(u.Password != nil, u.Token != ""), want)
	}
}

func passwordLogin(t *testing.T, user string) gate.Login {
	g := gate.New(slog.New(slog.DiscardHandler), nil)
	g.Update(access.NewSet(&access.User{Name: user, Password: access.NewPassword("secret")}), "")
	as, err := g.LogIn(t.Context(), "", access.Proof{User: user, Password: "secret"})
	if err != nil {
		t.Fatal(err)
	}
	return as
}

func TestHTTPPortForMonitoringRefusesOtherMachinesOnceThereAreUsers(t *testing.T) {
	const near, far = "127.0.0.1:1", "192.0.2.1:1"
	admin := access.NewSet(&access.User{Name: "root", Admin: true})
	refusal := errcode.New(errcode.NotAllowed, "the server has no TLS", "")
	for name, row := range map[string]struct {
		users     *access.Set
		refusal   *errcode.Error
		from      string
		isRefused bool
	}{
		"no users":        {access.NewSet(), refusal, far, false},
		"users":           {admin, refusal, far, true},
		"this machine":    {admin, refusal, near, false},
		"made for logins": {admin, nil, far, false},
	} {
		s := New(Options{Logger: slog.New(slog.DiscardHandler)})
		s.tuned.Store(&Tuning{FirstUserRefusal: row.refusal})
		s.gate.Update(row.users, "")
		if err := s.CheckHTTPClient(row.from); (err != nil) != row.isRefused {
			t.Errorf("%s: %v", name, err)
		}
	}
}
