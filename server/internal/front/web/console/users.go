package console

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/access"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	protocol "github.com/trunkline-mq/trunkline/protocol/line"
)

// users shows all users to an administrator, and to other users their own entry.
func (v *visit) users() *errcode.Error {
	own, err := ask(v, request.UserInfo{})
	all, isOwn := []answer.User{own}, v.client.User() != "" && !own.Admin
	if !isOwn {
		all, err = ask(v, request.ListUsers{})
	}
	if err != nil {
		return err
	}
	return v.show(data{"List": paginate(v.r.Form, all, func(u answer.User) string { return u.Name }, nil), "IsOwn": isOwn})
}

// user shows the rules of a user. Its forms add and remove one.
func (v *visit) user() *errcode.Error {
	name := v.r.PathValue("name")
	var failure *errcode.Error
	if v.isPost() {
		failure = v.changeRules(name)
		if failure == nil {
			return v.finish(nil, "/users/"+url.PathEscape(name)+"?done=rules")
		}
	}
	info, err := ask(v, request.UserInfo{Name: name})
	if err != nil {
		return err
	}
	rules, err := ask(v, request.ListRules{User: info.Name})
	if err != nil {
		return err
	}
	own, _ := ask(v, request.UserInfo{}) // otherwise the page has no forms
	actions := map[string]bool{}
	for _, action := range access.ActionNames {
		actions[action] = slices.Contains(v.r.PostForm["action"], action)
	}
	l := paginate(v.r.Form, rules, func(r answer.Rule) string { return r.Action + " " + r.Resource }, nil)
	return v.show(data{"Title": info.Name, "Info": info, "List": l, "MayAlter": own.Admin, "Actions": actions, "Err": failure})
}

func (v *visit) changeRules(user string) *errcode.Error {
	form := v.r.PostForm
	if !form.Has("action") {
		return errcode.New(errcode.BadArgs, "the rule has no action", "choose at least one")
	}
	word := "ADD"
	if form.Has("remove") {
		word = "DELETE"
	}
	_, err := v.gate.Command(v.r.Context(), v.client, protocol.ACL,
		word, user, strings.Join(form["action"], ","), strings.TrimSpace(form.Get("resource")), "deny="+cmp.Or(form.Get("deny"), "false"))
	return err
}

// addUser shows its result without a redirect, because a token appears only once, and must not be in an address.
func (v *visit) addUser() *errcode.Error {
	v.set(data{"IsFirst": !v.gate.Service.Gate().HasUsers()})
	form := v.r.PostForm
	switch {
	case !v.isPost():
		return v.show(nil)
	case form.Get("password") != form.Get("again"):
		return v.show(data{"Err": errcode.New(errcode.BadArgs, "the two passwords differ", "type them again")})
	case form.Get("password") == "" && !form.Has("token"):
		return v.show(data{"Err": errcode.New(errcode.BadArgs, "the user could not log in", "give it a password or a token")})
	}
	added, err := v.gate.Command(v.r.Context(), v.client, protocol.User, "ADD", strings.TrimSpace(form.Get("name")),
		"password="+url.PathEscape(form.Get("password")), fmt.Sprint("token=", form.Has("token")), fmt.Sprint("admin=", form.Has("admin")))
	if err != nil {
		return v.show(data{"Err": err})
	}
	return v.show(data{"Page": "added user", "Added": added})
}
