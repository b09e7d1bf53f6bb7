package access

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"slices"

	"github.com/xdg-go/scram"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Password has the SCRAM verifiers of a password, as in RFC 5802. The password's bytes are used without SASLprep, as
// Kafka does. Kafka's clients set and remove each verifier by itself, so the two may be of different passwords.
type Password struct {
	Salt       []byte   `json:"salt"`
	Iterations int      `json:"iterations"`
	SHA256     Verifier `json:"sha256,omitzero"`
	SHA512     Verifier `json:"sha512,omitzero"`
}

// Verifier is what a server keeps of a password for one hash function.
type Verifier struct {
	StoredKey  []byte `json:"stored_key"`
	ServerKey  []byte `json:"server_key"`
	Salt       []byte `json:"salt,omitempty"` // nil: the salt and the iterations of the Password apply
	Iterations int    `json:"iterations,omitempty"`
}

const (
	// iterations is the least number that RFC 7677 allows. The server derives the key at each login, and a thousand clients
	// must be able to reconnect within seconds.
	iterations = 4096
	// iterationsMax is Kafka's limit.
	iterationsMax = 16384
	saltBytesMax  = 512
)

// PasswordBytesMax limits a password, so that it fits into a control line however it is escaped.
const PasswordBytesMax = 512

// NewPassword returns the verifiers of a password, with a new salt.
func NewPassword(text string) *Password {
	p := &Password{Salt: []byte(rand.Text()), Iterations: iterations}
	p.SHA256 = derive(ScramSHA256, text, p.Salt, p.Iterations)
	p.SHA512 = derive(ScramSHA512, text, p.Salt, p.Iterations)
	return p
}

func hashOf(mechanism string) scram.HashGeneratorFcn {
	if mechanism == ScramSHA512 {
		return scram.SHA512
	}
	return scram.SHA256
}

func sign(mechanism string, key []byte, text string) []byte {
	mac := hmac.New(hashOf(mechanism), key)
	mac.Write([]byte(text))
	return mac.Sum(nil)
}

func digest(mechanism string, data []byte) []byte {
	h := hashOf(mechanism)()
	h.Write(data)
	return h.Sum(nil)
}

// derive returns an empty verifier if the salt or the number of iterations is invalid.
func derive(mechanism, text string, salt []byte, count int) Verifier {
	client, _ := hashOf(mechanism).NewClientUnprepped("", text, "") // only SASLprep fails
	keys, _ := client.GetStoredCredentialsWithError(scram.KeyFactors{Salt: string(salt), Iters: count})
	return Verifier{StoredKey: keys.StoredKey, ServerKey: keys.ServerKey}
}

// NewVerifier returns the verifier of a password that a client has salted with a number of iterations.
func NewVerifier(mechanism string, salted, salt []byte, count int) (Verifier, *errcode.Error) {
	if count < iterations || count > iterationsMax {
		return Verifier{}, errcode.New(errcode.BadArgs, fmt.Sprintf("a password cannot have %d iterations", count),
			fmt.Sprintf("use %d to %d", iterations, iterationsMax))
	}
	if size := hashOf(mechanism)().Size(); len(salted) != size || len(salt) == 0 || len(salt) > saltBytesMax {
		return Verifier{}, errcode.New(errcode.BadArgs, "the salt or the salted password has a wrong length",
			fmt.Sprintf("send a salt of 1 to %d bytes, and a salted password of %d", saltBytesMax, size))
	}
	return Verifier{
		StoredKey:  digest(mechanism, sign(mechanism, salted, "Client Key")),
		ServerKey:  sign(mechanism, salted, "Server Key"),
		Salt:       slices.Clone(salt),
		Iterations: count,
	}, nil
}

// IsEmpty reports whether a verifier accepts no password.
func (v Verifier) IsEmpty() bool { return len(v.StoredKey) == 0 }

func (p *Password) verifier(mechanism string) *Verifier {
	if mechanism == ScramSHA512 {
		return &p.SHA512
	}
	return &p.SHA256
}

// With returns a copy of a password, which may be nil, with another verifier for a mechanism. The verifiers of NewPassword
// are dropped together, because either one accepts the replaced password. It returns nil if both verifiers are empty then.
func (p *Password) With(mechanism string, v Verifier) *Password {
	var next Password
	if p != nil {
		next = *p
	}
	for _, earlier := range []*Verifier{&next.SHA256, &next.SHA512} {
		if earlier.Salt == nil {
			*earlier = Verifier{}
		}
	}
	*next.verifier(mechanism) = v
	if next.SHA256.IsEmpty() && next.SHA512.IsEmpty() {
		return nil
	}
	return &next
}

// secret is a verifier with all that a login needs.
type secret struct {
	Verifier
	mechanism  string
	credential Credential
}

// secret returns the secret of a user, which may be nil, for a mechanism. It is empty if there is none.
func (u *User) secret(mechanism string) secret {
	if u == nil || u.Password == nil || u.Password.verifier(mechanism).IsEmpty() {
		return secret{}
	}
	s := secret{Verifier: *u.Password.verifier(mechanism), mechanism: mechanism}
	if s.Salt != nil { // a client may use one salt for several users and passwords
		s.credential = Credential{"password", hashToken(u.Name + " " + string(s.StoredKey))}
		return s
	}
	s.Salt = u.Password.Salt
	s.Iterations = u.Password.Iterations
	s.credential = Credential{"password", string(s.Salt)}
	return s
}

// secrets returns one secret for each password of a user.
func (u *User) secrets() []secret {
	all := slices.DeleteFunc([]secret{u.secret(ScramSHA256), u.secret(ScramSHA512)}, secret.IsEmpty)
	return slices.CompactFunc(all, func(a, b secret) bool { return a.credential == b.credential })
}

// Iterations returns those of the password for a mechanism, or 0 if the user has none or is nil.
func (u *User) Iterations(mechanism string) int { return u.secret(mechanism).Iterations }

func (s secret) matches(text string) bool {
	key := derive(s.mechanism, text, s.Salt, s.Iterations).StoredKey
	return len(key) > 0 && subtle.ConstantTimeCompare(key, s.StoredKey) == 1
}

// decoy is checked for a user without a password, so that the time of a login does not show which users exist.
var decoy = secret{Verifier: Verifier{Salt: []byte("decoy"), Iterations: iterations}, mechanism: ScramSHA256}
