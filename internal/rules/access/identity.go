package access

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

const (
	// IdentitiesMax limits the identities of one user.
	IdentitiesMax = 100
	// ClaimBytesMax limits a subject or a group.
	ClaimBytesMax = 512

	methodIdentity = "identity"
	subjectPrefix  = "sub="
	groupPrefix    = "group="
)

// Identity is a subject or a group of an identity provider, which may log in as a user.
type Identity struct {
	Provider string `json:"provider"` // only for display, because another provider may get the same name
	Issuer   string `json:"issuer"`
	Claim    string `json:"claim"` // sub=SUBJECT or group=GROUP
}

// IdentityUsage describes the text of an identity.
const IdentityUsage = "write an identity as PROVIDER:sub=SUBJECT or PROVIDER:group=GROUP, with a value of at most 512 bytes and no spaces around it"

var identityPattern = regexp.MustCompile(`^([\w.-]{1,64}):((?:sub|group)=(\P{Cc}+))$`)

// ParseIdentity returns an identity without its issuer.
func ParseIdentity(text string) (_ Identity, ok bool) {
	parts := identityPattern.FindStringSubmatch(text)
	if parts == nil || !utf8.ValidString(text) {
		return Identity{}, false
	}
	value := parts[3]
	return Identity{Provider: parts[1], Claim: parts[2]}, len(value) <= ClaimBytesMax && value == strings.TrimSpace(value)
}

func (id Identity) String() string { return id.Provider + ":" + id.Claim }

// Credential returns the way in which the identity logs in.
func (id Identity) Credential() Credential {
	return Credential{methodIdentity, strconv.Quote(id.Issuer) + id.Claim}
}

// AddIdentity adds an identity. It replaces one that differs only in its provider's name or only in its issuer.
func (u *User) AddIdentity(id Identity) {
	u.Identities = slices.DeleteFunc(u.Identities, func(old Identity) bool {
		return old.Claim == id.Claim && (old.Provider == id.Provider || old.Issuer == id.Issuer)
	})
	u.Identities = append(u.Identities, id)
}

// RemoveIdentity removes an identity, whatever its issuer is. A missing one is an error, because the access that its removal
// should end would remain.
func (u *User) RemoveIdentity(id Identity) *errcode.Error {
	at := slices.IndexFunc(u.Identities, func(old Identity) bool { return old.String() == id.String() })
	if at < 0 {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("user %s has no identity %s", u.Name, id),
			"nothing was changed; trunkline user info lists its identities")
	}
	u.Identities = slices.Delete(u.Identities, at, at+1)
	return nil
}

// ExternalSecret returns the secret of a proof if an auth plugin may see it, or else "". It withholds the server's own tokens, and
// all that may be a mistyped password of a stored user.
func (s *Set) ExternalSecret(p Proof) string {
	secret := p.Token
	if u := s.User(p.User); secret == "" && (u == nil || u.Password == nil || isJWT(p.Password)) {
		secret = p.Password
	}
	isText := utf8.ValidString(secret) && utf8.ValidString(p.User) && !strings.Contains(secret, "\x00")
	if p.NKey != "" || !isText || strings.HasPrefix(strings.TrimSpace(secret), tokenPrefix) {
		return ""
	}
	return secret
}

// isJWT reports whether a text has three parts, and begins like a JSON object in base64.
func isJWT(text string) bool {
	return strings.HasPrefix(text, "ey") && len(text) > 100 && strings.Count(text, ".") == 2
}

// Claims are what a provider has confirmed about a client.
type Claims struct {
	Provider, Issuer, Subject string
	Groups                    []string
}

// Identity returns the identity of the subject.
func (c Claims) Identity() Identity { return Identity{c.Provider, c.Issuer, subjectPrefix + c.Subject} }

// Match is a user as which a client may log in.
type Match struct {
	User     string
	Identity Identity
}

// Matches returns the user of a subject if there is one, and otherwise the users of its groups, ordered by name.
func (s *Set) Matches(c Claims) (all []Match) {
	if u := s.owner(c.Identity().Credential()); u != nil {
		return []Match{{u.Name, c.Identity()}}
	}
	for _, group := range c.Groups {
		id := Identity{c.Provider, c.Issuer, groupPrefix + group}
		if u := s.owner(id.Credential()); u != nil {
			all = append(all, Match{u.Name, id})
		}
	}
	slices.SortStableFunc(all, func(a, b Match) int { return strings.Compare(a.User, b.User) })
	return slices.CompactFunc(all, func(a, b Match) bool { return a.User == b.User })
}

// ChoiceError reports that a client must name one of some users.
type ChoiceError struct{ Users []string }

// Error lists several users in a form that trunkline login reads.
func (e *ChoiceError) Error() string {
	if len(e.Users) == 1 {
		return "the identity matches only the user " + e.Users[0]
	}
	return "the identity matches several users: " + strings.Join(e.Users, ", ")
}

// Select returns the user of a client. The user name in its proof chooses among several. It is no choice if it is the
// subject, or accompanies a password other than a JWT and names no stored user, because it is then the client's name at the
// provider.
func (s *Set) Select(c Claims, p Proof) (Match, error) {
	all := s.Matches(c)
	if len(all) == 0 {
		return Match{}, errors.New("no user has the identity " + c.Identity().String() + " or one of its groups, for the issuer " + c.Issuer)
	}
	var names []string
	for _, m := range all {
		if m.User == p.User {
			return m, nil
		}
		names = append(names, m.User)
	}
	isChoice := p.User != "" && p.User != c.Subject && (p.Token != "" || isJWT(p.Password) || s.User(p.User) != nil)
	if isChoice || len(all) > 1 {
		return Match{}, &ChoiceError{names}
	}
	return all[0], nil
}
