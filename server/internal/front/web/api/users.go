package api

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

func (c *call) user() string { return c.r.PathValue("user") }

func listUsers(c *call) *errcode.Error {
	all, err := service.Do(c.r.Context(), c.client, request.ListUsers{})
	if err == nil {
		web.WriteJSON(c.w, http.StatusOK, map[string]any{"users": append([]answer.User{}, all...)})
	}
	return err
}

func userInfo(c *call) *errcode.Error { return c.run(request.UserInfo{Name: c.user()}) }

func addUser(c *call) *errcode.Error {
	const example = `{"name":"shop","token":true}`
	options, err := c.userOptions(example)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(options, func(option string) bool { return strings.HasPrefix(option, "name=") })
	if at < 0 {
		return errcode.New(errcode.BadArgs, "the body has no name", "send JSON such as "+example)
	}
	name := strings.TrimPrefix(options[at], "name=")
	added, err := c.gate.Command(c.r.Context(), c.client, line.User, append([]string{"ADD", name}, slices.Delete(options, at, at+1)...)...)
	if err == nil {
		c.w.Header().Set("Location", c.r.URL.Path+"/"+url.PathEscape(name))
		web.WriteJSON(c.w, http.StatusCreated, added)
	}
	return err
}

func alterUser(c *call) *errcode.Error {
	options, err := c.userOptions(`{"token":true}`)
	if err != nil {
		return err
	}
	return c.answer(c.gate.Command(c.r.Context(), c.client, line.User, append([]string{"ALTER", c.user()}, options...)...))
}

// userBody works like settings, but has one option for each identity, because an identity may contain commas.
type userBody struct{ options settings }

// UnmarshalJSON implements json.Unmarshaler.
func (b *userBody) UnmarshalJSON(text []byte) error {
	var lists struct {
		Identities []string `json:"identities"`
	}
	if err := cmp.Or(b.options.UnmarshalJSON(text), json.Unmarshal(text, &lists)); err != nil {
		return err
	}
	at := slices.IndexFunc(b.options, func(option string) bool { return strings.HasPrefix(option, "identities=") })
	if at < 0 {
		return nil
	}
	b.options[at] = "identity=" // an empty list removes all
	for _, id := range lists.Identities {
		b.options = append(b.options, "identity="+id)
	}
	return nil
}

// userOptions returns the fields of the body as options of USER ADD.
func (c *call) userOptions(example string) (options settings, _ *errcode.Error) {
	var body userBody
	if err := c.decode(&body, example); err != nil {
		return nil, err
	}
	options = body.options
	if len(options) == 0 {
		return nil, errcode.New(errcode.BadArgs, "the body has no fields", "send JSON such as "+example)
	}
	for i, option := range options {
		if key, value, _ := strings.Cut(option, "="); key != "name" {
			options[i] = key + "=" + url.PathEscape(value)
		}
	}
	return options, nil
}

func deleteUser(c *call) *errcode.Error {
	return c.answer(c.gate.Command(c.r.Context(), c.client, line.User, "DELETE", c.user()))
}

func listRules(c *call) *errcode.Error {
	all, err := service.Do(c.r.Context(), c.client, request.ListRules{User: c.user()})
	if err == nil {
		web.WriteJSON(c.w, http.StatusOK, map[string]any{"rules": append([]answer.Rule{}, all...)})
	}
	return err
}

type rule struct {
	Action   string `json:"action"`
	Resource string `json:"resource"`
	Deny     bool   `json:"deny"`
}

func addRule(c *call) *errcode.Error {
	var r rule
	if err := c.decode(&r, `{"action":"produce,consume","resource":"topic:orders"}`); err != nil {
		return err
	}
	return c.changeRule("ADD", r)
}

func deleteRule(c *call) *errcode.Error {
	return c.changeRule("DELETE", rule{c.query.Get("action"), c.query.Get("resource"), c.flag("deny")})
}

func (c *call) changeRule(word string, r rule) *errcode.Error {
	if r.Action == "" || r.Resource == "" {
		return errcode.New(errcode.BadArgs, "a rule needs an action and a resource", "give both, such as consume and topic:orders")
	}
	return c.answer(c.gate.Command(c.r.Context(), c.client, line.ACL, word, c.user(), r.Action, r.Resource, fmt.Sprint("deny=", r.Deny)))
}
