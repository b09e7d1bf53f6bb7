package access

import (
	"fmt"
	"regexp"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/typo"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// User is the stored form of a user.
type User struct {
	Name        string     `json:"name"`
	ID          string     `json:"id,omitempty"` // see Set.Reference
	Admin       bool       `json:"admin,omitempty"`
	Password    *Password  `json:"password,omitempty"`
	Token       string     `json:"token_sha256,omitempty"` // hexadecimal
	NKey        string     `json:"nkey,omitempty"`         // the public key
	Certificate string     `json:"certificate,omitempty"`  // a name in the client's certificate
	Identities  []Identity `json:"identities,omitempty"`
	Quota       Quota      `json:"quota,omitzero"`
	Rules       []Rule     `json:"rules,omitempty"`
	Mirror      string     `json:"mirror,omitempty"` // that has last copied the user from another cluster
}

// Quota limits a user at each broker. 0 is no limit.
type Quota struct {
	BytesIn     int64 `json:"bytes_in,omitempty"` // per second
	BytesOut    int64 `json:"bytes_out,omitempty"`
	Connections int64 `json:"connections,omitempty"`
}

// RateMin is the lowest quota in bytes per second. Below it, a client could not even keep its connection alive.
const RateMin = 1 << 10

var namePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]*$`)

// CheckName refuses a name that no user can have.
func CheckName(name string) *errcode.Error {
	if len(name) <= 64 && namePattern.MatchString(name) {
		return nil
	}
	return errcode.New(errcode.BadName, fmt.Sprintf("user name %.64q is not allowed", name),
		"use 1 to 64 of A-Z a-z 0-9 . _ - @, and begin with a letter or digit")
}

// Copy returns a copy of a user that may be changed.
func (s *Set) Copy(name string) (*User, *errcode.Error) {
	if u := s.User(name); u != nil && name != Local {
		own := *u
		own.Rules = slices.Clone(u.Rules)
		own.Identities = slices.Clone(u.Identities)
		return &own, nil
	}
	var names []string
	for _, u := range s.Users() {
		names = append(names, u.Name)
	}
	hint := "trunkline user ls lists the users"
	if meant := typo.Nearest(name, names, 2); meant != "" {
		hint = "did you mean " + meant + "?"
	}
	return nil, errcode.New(errcode.UnknownUser, fmt.Sprintf("user %.64s does not exist", name), hint)
}

// String describes a rule for an error.
func (r Rule) String() string {
	if r.Deny {
		return fmt.Sprintf("deny %s on %s", r.Action, r.On)
	}
	return fmt.Sprintf("allow %s on %s", r.Action, r.On)
}

// RulesMax limits the rules of one user, so that they fit into one value of the metadata store.
const RulesMax = 800

// CheckChange refuses to store u as the user of a name. nil removes the user.
func (s *Set) CheckChange(name string, u *User) *errcode.Error {
	switch keeps := u.CanAdminister() || s.hasOtherAdmin(name); {
	case !keeps && u != nil && u.Admin && len(u.Identities) > 0:
		return errcode.New(errcode.BadArgs, "no administrator could log in while the identity provider is down",
			"give one administrator a password, a token, an nkey or a certificate")
	case !keeps && s.IsEmpty():
		return errcode.New(errcode.BadArgs, "the first user must be an administrator who can log in", "add it with --admin and a password")
	case !keeps:
		return errcode.New(errcode.BadArgs, name+" is the last administrator who can log in with a stored credential",
			"first give another administrator a password, a token, an nkey or a certificate")
	case u == nil:
		return nil
	case name == Everybody && (u.Admin || len(u.Credentials()) > 0):
		return CheckName(name)
	case name == Everybody && slices.Contains(u.Rules, Rule{Action: Backup, On: Cluster()}):
		return errcode.New(errcode.BadArgs, "the action backup cannot be allowed for all users, because it reveals all records and verifiers",
			"allow it for one user")
	case u.ruleBytes() > RulesMax*resourceBytesMax:
		return errcode.New(errcode.BadArgs, fmt.Sprintf("the names in the rules of user %s would be too long", name), "use patterns, such as group:shop->")
	case len(u.Rules) > RulesMax:
		return errcode.New(errcode.BadArgs, fmt.Sprintf("user %s would have more than %d rules", name, RulesMax), "use patterns, such as topic:orders.>")
	case len(u.Identities) > IdentitiesMax:
		return errcode.New(errcode.BadArgs, fmt.Sprintf("user %s would have more than %d identities", name, IdentitiesMax), "use a group of the provider")
	}
	for _, c := range u.Credentials() {
		if other := s.owner(c); other != nil && other.Name != name {
			return errcode.New(errcode.BadArgs, fmt.Sprintf("user %s has this %s", other.Name, c.Method), "give each user its own")
		}
	}
	return nil
}

// CanAdminister reports whether a user, which may be nil, is an administrator with a credential that needs no provider.
func (u *User) CanAdminister() bool {
	return u != nil && u.Admin && len(u.Credentials()) > len(u.Identities)
}

func (s *Set) hasOtherAdmin(name string) bool {
	if s.User(name).CanAdminister() {
		return s.admins > 1
	}
	return s != nil && s.admins > 0
}

// extends reports whether a user certainly has all rights of its earlier state. Each is nil if the user does not exist.
func (u *User) extends(earlier *User) bool {
	if earlier == nil {
		return true
	}
	kept := len(earlier.Rules)
	if u == nil || u.ID != earlier.ID || u.Admin != earlier.Admin || len(u.Rules) < kept {
		return false
	}
	denies := func(r Rule) bool { return r.Deny }
	return slices.Equal(u.Rules[:kept], earlier.Rules) && !slices.ContainsFunc(u.Rules[kept:], denies)
}

func (u *User) ruleBytes() (n int) {
	for _, r := range u.Rules {
		n += len(r.On.Name)
	}
	return n
}
