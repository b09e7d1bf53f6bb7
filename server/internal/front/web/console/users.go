package console

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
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

// user shows the rules of a user. Its forms add and remove one, and a removal must be confirmed.
func (v *visit) user() *errcode.Error {
	name := v.r.PathValue("name")
	var failure *errcode.Error
	if v.r.PostForm.Has("remove") && !v.r.PostForm.Has("confirmed") {
		return v.confirmRemoval(name)
	}
	if v.isPost() {
		failure = v.changeRules(name)
		if failure == nil && v.addsUnmatchedRule() {
			return v.finish(nil, "/users/"+url.PathEscape(name)+"?done=rules-unmatched")
		}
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
	actions := map[string]bool{}
	for _, action := range access.ActionNames {
		actions[action] = slices.Contains(v.r.PostForm["action"], action)
	}
	l := paginate(v.r.Form, rules, func(r answer.Rule) string { return r.Action + " " + r.Resource }, nil)
	return v.show(data{"Title": info.Name, "Info": info, "List": l, "Actions": actions, "Err": failure})
}

// addsUnmatchedRule reports whether the form adds a rule for topics that do not exist, which may be a typing error.
func (v *visit) addsUnmatchedRule() bool {
	pattern, isTopic := strings.CutPrefix(strings.TrimSpace(v.r.PostForm.Get("resource")), "topic:")
	matches := func(topic string) bool { return access.NamesTopic(pattern, topic) }
	return isTopic && !v.r.PostForm.Has("remove") && !slices.ContainsFunc(v.client.TopicNames(), matches)
}

func (v *visit) confirmRemoval(user string) *errcode.Error {
	if err := v.client.AuthorizeAdmin(); err != nil {
		return err
	}
	info, err := ask(v, request.UserInfo{Name: user})
	if err != nil {
		return err
	}
	return v.show(data{"Page": "remove rule", "Title": "Remove a rule", "Info": info})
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

var errPasswordsDiffer = errcode.New(errcode.BadArgs, "the two passwords differ", "type them again")

// addUser shows its result without a redirect, because a token appears only once, and must not be in an address.
func (v *visit) addUser() *errcode.Error {
	if err := v.client.AuthorizeAdmin(); err != nil {
		return err
	}
	v.set(data{"IsFirst": !v.gate.Service.Gate().HasUsers()})
	form := v.r.PostForm
	identity := strings.TrimSpace(form.Get("identity"))
	switch {
	case !v.isPost():
		return v.show(nil)
	case form.Get("password") != form.Get("again"):
		return v.show(data{"Err": errPasswordsDiffer})
	case form.Get("password") == "" && !form.Has("token") && identity == "":
		return v.show(data{"Err": errcode.New(errcode.BadArgs, "the user could not log in", "give it a password or a token, or an identity")})
	}
	words := []string{"ADD", strings.TrimSpace(form.Get("name")),
		"password=" + url.PathEscape(form.Get("password")), fmt.Sprint("token=", form.Has("token")), fmt.Sprint("admin=", form.Has("admin"))}
	if identity != "" {
		words = append(words, "identity="+url.PathEscape(identity))
	}
	added, err := v.gate.Command(v.r.Context(), v.client, protocol.User, words...)
	if err != nil {
		return v.show(data{"Err": err})
	}
	return v.show(data{"Page": "added user", "Added": added})
}

func (v *visit) deleteUser() *errcode.Error {
	if err := v.client.AuthorizeAdmin(); err != nil {
		return err
	}
	info, err := ask(v, request.UserInfo{Name: v.r.PathValue("name")})
	if err != nil {
		return err
	}
	id := v.client.ReferenceOf(info.Name)
	owned, err := ask(v, request.ListOwned{User: info.Name})
	if err != nil {
		return err
	}
	v.set(data{"Info": info, "ID": id, "Work": owned})
	if !v.isPost() {
		return v.show(nil)
	}
	err = v.checkConfirmed("user", info.Name, id)
	if err == nil {
		_, err = v.gate.Command(v.r.Context(), v.client, protocol.User, "DELETE", info.Name)
	}
	return v.finish(err, "/users?done=delete-user")
}

func (v *visit) changePassword() *errcode.Error {
	info, err := ask(v, request.UserInfo{Name: v.r.PathValue("name")})
	if err != nil {
		return err
	}
	if !v.client.MaySetPassword(info.Name) {
		return errcode.New(errcode.NotAllowed, "you have not logged in with your password, so you may not change it",
			"log in with the password, or ask an administrator")
	}
	v.set(data{"Info": info})
	if !v.isPost() {
		return v.show(nil)
	}
	password := v.r.PostForm.Get("password")
	err = v.checkPasswordForm()
	if err == nil {
		_, err = v.gate.Command(v.r.Context(), v.client, protocol.User, "ALTER", info.Name, "password="+url.PathEscape(password))
	}
	if err == nil && info.Name == v.client.User() {
		v.renewSession(password)
	}
	return v.finish(err, "/users/"+url.PathEscape(info.Name)+"?done=password")
}

// checkPasswordForm requires the current password, so that a stolen cookie does not lead to a lasting credential.
// Administrators are exempt, because they can create credentials anyway.
func (v *visit) checkPasswordForm() *errcode.Error {
	form := v.r.PostForm
	switch {
	case form.Get("password") != form.Get("again"):
		return errPasswordsDiffer
	case form.Get("password") == "":
		return errcode.New(errcode.BadArgs, "the new password is empty", "type it in both fields")
	case v.client.IsAdmin():
		return nil
	}
	login, err := v.gate.Service.Gate().LogIn(v.r.Context(), v.r.RemoteAddr, access.Proof{User: v.client.User(), Password: form.Get("current")})
	if login.User != v.client.User() && (err == nil || err.Code == errcode.NotAuthenticated) {
		return errcode.New(errcode.BadArgs, "the current password is wrong", "type it again")
	}
	return err
}

// renewTime bounds the login after a change of one's own password.
const renewTime = 10 * time.Second

// renewSession keeps this browser logged in after its password has changed. If that fails, the login form appears.
func (v *visit) renewSession(password string) {
	if old, ok := v.sessions.find(v.r); !ok || !old.IsByPassword() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(v.r.Context()), renewTime) // the change has ended the request's login
	defer cancel()
	if login, err := v.gate.Service.Gate().LogIn(ctx, v.r.RemoteAddr, access.Proof{User: v.client.User(), Password: password}); err == nil {
		v.replaceSession(login)
	}
}
