package trunkline

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// User is the server's description of a user, in the protocol's JSON. It has no secrets.
type User = answer.User

// UserOption sets a property in AddUser or AlterUser.
type UserOption func(*userRequest)

type userRequest struct{ words []string }

func userOption(key string, value any) UserOption {
	return func(r *userRequest) { r.words = append(r.words, key+"="+url.PathEscape(fmt.Sprint(value))) }
}

// UserAdmin sets whether the user is an administrator. Administrators may do everything.
func UserAdmin(admin bool) UserOption { return userOption("admin", admin) }

// UserPassword sets the password, or removes it if it is empty.
func UserPassword(password string) UserOption { return userOption("password", password) }

// UserToken makes the server create a token, which replaces the old one. With false it removes the token.
func UserToken(create bool) UserOption { return userOption("token", create) }

// UserNKey sets the public key of the user's nkey, or removes it if it is empty.
func UserNKey(public string) UserOption { return userOption("nkey", public) }

// UserCertificate sets the common name or subject alternative name of the user's client certificate, or removes it if it
// is empty.
func UserCertificate(name string) UserOption { return userOption("certificate", name) }

// UserIdentities replaces the identities that may log in as the user. Each has the form PROVIDER:sub=SUBJECT or
// PROVIDER:group=GROUP. Without arguments it removes all identities.
func UserIdentities(identities ...string) UserOption {
	if len(identities) == 0 {
		return userOption("identity", "")
	}
	return func(r *userRequest) {
		for _, identity := range identities {
			userOption("identity", identity)(r)
		}
	}
}

// UserAddIdentity adds an identity, and keeps the user's other identities. It may be given several times.
func UserAddIdentity(identity string) UserOption { return userOption("add_identity", identity) }

// UserRemoveIdentity removes an identity, which ends its sessions. It may be given several times.
func UserRemoveIdentity(identity string) UserOption { return userOption("remove_identity", identity) }

// UserBytesIn limits the bytes per second that each broker receives from the user. 0 means no limit.
func UserBytesIn(n int64) UserOption { return userOption("bytes_in", fmt.Sprint(n, "B")) }

// UserBytesOut limits the bytes per second that each broker sends to the user. 0 means no limit.
func UserBytesOut(n int64) UserOption { return userOption("bytes_out", fmt.Sprint(n, "B")) }

// UserConnections limits the user's connections to each broker. 0 means no limit. A client, and each of its producers,
// consumers and subscriptions, has its own.
func UserConnections(n int) UserOption { return userOption("connections", n) }

// withoutPassword returns a request for logs and errors. It leaves out the options of a user, and a tested token.
func withoutPassword(request string) string {
	if strings.HasPrefix(request, "USER TEST ") {
		return "USER TEST"
	}
	if words := strings.Fields(request); len(words) > 3 && words[0] == "USER" {
		return strings.Join(words[:3], " ")
	}
	return request
}

// AddUser adds a user. With UserToken(true) it returns the token, which the server never shows again. The first user must
// be an administrator, and be added from the server's machine. From then on, clients need a login.
func (c *Client) AddUser(ctx context.Context, name string, opts ...UserOption) (_ *User, token string, _ error) {
	return c.setUser(ctx, "ADD", name, opts)
}

// AlterUser changes the given properties of a user, and returns a token as AddUser does. If a credential changes, the
// server ends the connections that have logged in with it. Users may change their own password.
func (c *Client) AlterUser(ctx context.Context, name string, opts ...UserOption) (_ *User, token string, _ error) {
	return c.setUser(ctx, "ALTER", name, opts)
}

func (c *Client) setUser(ctx context.Context, verb, name string, opts []UserOption) (*User, string, error) {
	if err := checkField("user name", name); err != nil {
		return nil, "", err
	}
	r := userRequest{[]string{"USER", verb, name}}
	for _, opt := range opts {
		opt(&r)
	}
	text := strings.Join(r.words, " ")
	var changed answer.ChangedUser
	a, _, err := c.askWhile(ctx, text, isUnapplied)
	if err == nil {
		err = decode(text, a.Data, &changed)
	}
	if err != nil {
		return nil, "", fmt.Errorf("%s user %s: %w", strings.ToLower(verb), name, err)
	}
	return new(changed.User), changed.NewToken, nil
}

// DeleteUser deletes a user with its rules, and ends its connections. It returns ErrNotFound if the user does not exist.
func (c *Client) DeleteUser(ctx context.Context, name string) error {
	if err := checkField("user name", name); err != nil {
		return err
	}
	if _, _, err := c.askWhile(ctx, "USER DELETE "+name, isUnapplied); err != nil {
		return fmt.Errorf("delete user %s: %w", name, err)
	}
	return nil
}

// Users lists the users.
func (c *Client) Users(ctx context.Context) (all []User, _ error) {
	if err := c.callJSON(ctx, "USER LIST", &all); err != nil {
		return nil, fmt.Errorf("list users: %w", err)
	}
	return all, nil
}

// UserInfo describes a user, or with the name "" the client's own. That has no name if the server has no users.
func (c *Client) UserInfo(ctx context.Context, name string) (*User, error) {
	text, err := withUser("USER INFO", name)
	if err != nil {
		return nil, err
	}
	u := new(User)
	if err := c.callJSON(ctx, text, u); err != nil {
		return nil, fmt.Errorf("describe user: %w", err)
	}
	return u, nil
}

// TokenTest names the user that a token selects, or the check that it fails.
type TokenTest = answer.TokenTest

// TestToken reports how the server would treat a login with a token. user is the choice of WithTokenUser, or "". A refused
// token is a result, and not an error. Only administrators may test tokens.
func (c *Client) TestToken(ctx context.Context, token, user string) (*TokenTest, error) {
	if err := checkTokenSize(token); err != nil {
		return nil, invalid("%v", err)
	}
	text, err := withUser("USER TEST "+url.PathEscape(token), user)
	if err != nil {
		return nil, err
	}
	result := new(TokenTest)
	if err := c.callJSON(ctx, text, result); err != nil {
		return nil, fmt.Errorf("test token: %w", err)
	}
	return result, nil
}

// withUser appends a user's name to a request, unless it is empty.
func withUser(request, name string) (string, error) {
	if name == "" {
		return request, nil
	}
	return request + " " + name, checkField("user name", name)
}

// Rule allows or denies an action of a user. A rule that denies wins, and what no rule allows is denied.
type Rule = answer.Rule

// ruleRequest returns a request of the verb ACL.
func ruleRequest(verb string, r Rule) (string, error) {
	text := strings.Join([]string{"ACL", verb, r.User, r.Action, r.Resource}, " ")
	if r.Deny {
		text += " deny=true"
	}
	return text, cmp.Or(checkField("user name", r.User), checkField("action", r.Action), checkField("resource", r.Resource))
}

// AddRule adds a rule, unless it exists.
func (c *Client) AddRule(ctx context.Context, r Rule) error {
	return c.changeRule(ctx, "ADD", r, isRepeatable)
}

// DeleteRule deletes a rule.
func (c *Client) DeleteRule(ctx context.Context, r Rule) error {
	return c.changeRule(ctx, "DELETE", r, isUnapplied)
}

func (c *Client) changeRule(ctx context.Context, verb string, r Rule, repeatable func(error) bool) error {
	text, err := ruleRequest(verb, r)
	if err != nil {
		return err
	}
	if _, _, err := c.askWhile(ctx, text, repeatable); err != nil {
		return fmt.Errorf("%s rule: %w", strings.ToLower(verb), err)
	}
	return nil
}

// Rules lists the rules of a user, or with the name "" those of all users.
func (c *Client) Rules(ctx context.Context, user string) (all []Rule, _ error) {
	text, err := withUser("ACL LIST", user)
	if err != nil {
		return nil, err
	}
	if err := c.callJSON(ctx, text, &all); err != nil {
		return nil, fmt.Errorf("list rules: %w", err)
	}
	return all, nil
}

// Decision says whether a user may do something, and why.
type Decision = answer.Decision

// TestAccess reports whether a user may carry out an action on a resource. Rule describes the arguments.
func (c *Client) TestAccess(ctx context.Context, user, action, resource string) (*Decision, error) {
	text, err := ruleRequest("TEST", Rule{User: user, Action: action, Resource: resource})
	if err != nil {
		return nil, err
	}
	d := new(Decision)
	if err := c.callJSON(ctx, text, d); err != nil {
		return nil, fmt.Errorf("test access: %w", err)
	}
	return d, nil
}

// isUnapplied reports whether a request is repeated that must not be carried out twice.
func isUnapplied(err error) bool { return fault.IsRetriable(err) && !fault.IsUnknown(err) }
