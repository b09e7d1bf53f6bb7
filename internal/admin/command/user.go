package command

import (
	"bytes"
	"cmp"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// ParseAuth parses AUTH. The password is the rest of the line.
func ParseAuth(cmd *line.Command) access.Proof {
	if len(cmd.Args) == 0 {
		return access.Proof{}
	}
	text := cmd.Args[0]
	if blank := bytes.IndexAny(text, " \t"); blank >= 0 {
		return access.Proof{User: string(text[:blank]), Password: string(text[blank+1:])}
	}
	return access.Proof{Token: string(text)}
}

func (c subcommand) parseUser() (request.Admin, *errcode.Error) {
	switch c.word {
	case "LIST":
		return request.ListUsers{}, c.noArgs()
	case "INFO":
		if len(c.args) == 0 {
			return request.UserInfo{}, nil
		}
		name, err := c.name()
		return request.UserInfo{Name: name}, err
	case "OWNED":
		if len(c.args) == 0 {
			return request.ListOwned{}, nil
		}
		name, err := c.name()
		return request.ListOwned{User: name}, err
	case "DELETE":
		name, err := c.name()
		return request.DeleteUser{Name: name}, err
	case "TEST":
		if len(c.args) == 0 || len(c.args) > 2 {
			return nil, c.miscounted("<token> [user]")
		}
		token, err := url.PathUnescape(c.args[0])
		if err != nil {
			return nil, errcode.New(errcode.BadArgs, "the token is not percent-encoded", "write %20 for a space and %25 for %")
		}
		return request.TestToken{Token: token, User: strings.Join(c.args[1:], "")}, nil
	case "ADD", "ALTER":
		if len(c.args) == 0 || len(c.args) == 1 && c.word == "ALTER" || strings.Contains(c.args[0], "=") {
			return nil, c.miscounted("<name> <option>=<value>…")
		}
		r := request.PutUser{Name: c.args[0], Add: c.word == "ADD"}
		for i, option := range c.args[1:] {
			if hint := setUserOption(&r, option); hint != "" { // the error does not repeat the option, which may be a secret
				return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("option %d of %s is wrong", i+1, c), hint)
			}
		}
		return r, access.CheckName(r.Name)
	}
	return nil, c.unknown()
}

// setUserOption applies an option, or returns what to do.
func setUserOption(r *request.PutUser, option string) (hint string) {
	key, value, complete := strings.Cut(option, "=")
	flags := map[string]**bool{"admin": &r.Admin, "token": &r.Token}
	texts := map[string]**string{"password": &r.Password, "certificate": &r.Certificate}
	rates := map[string]**int64{"bytes_in": &r.BytesIn, "bytes_out": &r.BytesOut}
	valid := false
	switch {
	case complete && flags[key] != nil:
		*flags[key] = new(value == "true")
		valid = value == "true" || value == "false"
		hint = key + " is true or false"
	case complete && texts[key] != nil:
		text, err := url.PathUnescape(value)
		*texts[key] = &text
		valid = err == nil && len(text) <= access.PasswordBytesMax
		hint = fmt.Sprintf("a %s has at most %d bytes; write %%20 for a space and %%25 for %%", key, access.PasswordBytesMax)
	case complete && rates[key] != nil:
		n, err := address.ParseBytes(value)
		*rates[key] = &n
		valid = err == nil && (n == 0 || n >= access.RateMin)
		hint = key + " is a size per second of at least 1KiB, or 0 for no limit"
	case complete && key == "connections":
		n, err := strconv.ParseUint(value, 10, 31)
		r.Connections = new(int64(n))
		valid = err == nil
		hint = "connections is a number, or 0 for no limit"
	case complete && key == "nkey":
		r.NKey = &value
		valid = value == "" || access.IsNKey(value)
		hint = "nkey is the public key of a user, which begins with U; keep the seed at the client"
	case complete && (key == "identity" || key == "add_identity" || key == "remove_identity"):
		r.Identities = cmp.Or(r.Identities, new(request.IdentityChange))
		valid = setIdentityOption(r.Identities, key, value)
		hint = access.IdentityUsage
	default:
		hint = "use admin=, password=, token=, nkey=, certificate=, identity=, add_identity=, remove_identity=, bytes_in=, bytes_out= or connections="
	}
	if valid {
		return ""
	}
	return hint
}

func setIdentityOption(change *request.IdentityChange, key, value string) (valid bool) {
	if key == "identity" {
		change.Replaces = true
		if value == "" {
			return true
		}
	}
	text, _ := url.PathUnescape(value) // an empty text is no identity
	id, valid := access.ParseIdentity(text)
	if key == "remove_identity" {
		change.Remove = append(change.Remove, id)
	} else {
		change.Add = append(change.Add, id)
	}
	return valid
}

func (c subcommand) parseACL() (request.Admin, *errcode.Error) {
	usage := "<user> <action>[,<action>…] <resource> [deny=true]"
	deny := false
	switch c.word {
	case "LIST":
		if len(c.args) > 1 {
			return nil, c.miscounted("[user]")
		}
		return request.ListRules{User: strings.Join(c.args, "")}, nil
	case "TEST":
		usage = "<user> <action> <resource>"
	case "ADD", "DELETE":
		if len(c.args) == 4 && (c.args[3] == "deny=true" || c.args[3] == "deny=false") {
			c.args, deny = c.args[:3], c.args[3] == "deny=true"
		}
	default:
		return nil, c.unknown()
	}
	if len(c.args) != 3 {
		return nil, c.miscounted(usage)
	}
	actions, badAction := access.ParseActions(c.args[1])
	on, badResource := access.ParseResource(c.args[2])
	switch err := cmp.Or(badAction, badResource); {
	case err != nil:
		return nil, err
	case c.word == "TEST" && len(actions) > 1:
		return nil, errcode.New(errcode.BadArgs, "ACL TEST takes one action", "use ACL TEST "+usage)
	case c.word == "TEST":
		return request.TestRule{User: c.args[0], Action: actions[0], On: on}, nil
	}
	r := request.ChangeRules{User: c.args[0], Delete: c.word == "DELETE"}
	for _, action := range actions {
		r.Rules = append(r.Rules, access.Rule{Action: action, On: on, Deny: deny})
	}
	return r, nil
}
