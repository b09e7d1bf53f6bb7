package access

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base32"
	"encoding/base64"
	"fmt"
	"strings"
)

// ParsePlain returns the proof in a message of SASL PLAIN. A token may stand in the place of the password. A malformed
// message, or one that asks to act as another user, has a proof that fails.
func ParsePlain(message string) Proof {
	parts := strings.Split(message, "\x00")
	if len(parts) != 3 || parts[1] == "" || parts[0] != "" && parts[0] != parts[1] {
		return Proof{Password: "\x00"}
	}
	return Proof{User: parts[1], Password: parts[2], OrToken: true}
}

// ParseOAuthBearer returns the proof in a message of SASL OAUTHBEARER (RFC 7628). The extension user, or else the authorization
// identity, chooses among several users. Other extensions are ignored.
func ParseOAuthBearer(message string) (p Proof, ok bool) {
	message, isComplete := strings.CutSuffix(message, "\x01\x01")
	header, pairs, _ := strings.Cut(message, ",\x01")
	binding, name, _ := strings.Cut(header, ",")
	p.User = strings.TrimPrefix(name, "a=")
	for pair := range strings.SplitSeq(pairs, "\x01") {
		switch key, value, _ := strings.Cut(pair, "="); key {
		case "auth":
			p.Token = BearerToken(value)
		case "user":
			p.User = value
		}
	}
	return p, isComplete && (binding == "n" || binding == "y") && p.Token != ""
}

// BearerToken returns the token in the value of an Authorization header, or "".
func BearerToken(value string) string {
	if scheme, token, _ := strings.Cut(value, " "); strings.EqualFold(scheme, "Bearer") {
		return strings.TrimSpace(token)
	}
	return ""
}

// The names of SCRAM's mechanisms.
const (
	ScramSHA256 = "SCRAM-SHA-256"
	ScramSHA512 = "SCRAM-SHA-512"
)

// Scram is the server's side of one exchange of RFC 5802, without channel binding. The server of the library for SCRAM
// cannot be used: it refuses librdkafka before 2.6.1, which repeats its own nonce before the combined one.
type Scram struct {
	user   string
	secret secret // without keys if the user has no password
	header string // of the client's first message
	nonce  string
	signed string // the messages so far
	proof  []byte // nil: the final message is wrong
}

// BeginScram returns the answer to the client's first message, or a nil Scram if that is malformed.
func (s *Set) BeginScram(mechanism, first string) (_ *Scram, answer string) {
	parts := strings.SplitN(first, ",", 5)
	if len(parts) < 4 || parts[0] != "n" && parts[0] != "y" || !strings.HasPrefix(parts[2], "n=") || !strings.HasPrefix(parts[3], "r=") ||
		parts[1] != "" && parts[1] != "a="+parts[2][2:] {
		return nil, ""
	}
	x := &Scram{user: parts[2][2:], header: parts[0] + "," + parts[1] + ",", nonce: parts[3][2:] + rand.Text()} // no user's name needs escapes
	x.secret = secret{Verifier: s.decoyFor(x.user), mechanism: mechanism}
	if stored := s.User(x.user).secret(mechanism); !stored.IsEmpty() {
		x.secret = stored
	}
	answer = fmt.Sprintf("r=%s,s=%s,i=%d", x.nonce, base64.StdEncoding.EncodeToString(x.secret.Salt), x.secret.Iterations)
	x.signed = first[len(x.header):] + "," + answer + ","
	return x, answer
}

// decoyFor returns a verifier without keys. Its salt is the same at each attempt and broker, as a real one is.
func (s *Set) decoyFor(name string) Verifier {
	seed := sha256.New()
	if s != nil && s.withPassword != nil {
		for _, one := range s.withPassword.first().secrets() {
			seed.Write(one.ServerKey)
		}
	}
	seed.Write([]byte(name))
	return Verifier{Salt: []byte(base32.StdEncoding.EncodeToString(seed.Sum(nil))[:len(rand.Text())]), Iterations: iterations}
}

// Proof returns the proof in the client's final message. Call it once.
func (x *Scram) Proof(final string) Proof {
	rest, proof, _ := strings.Cut(final, ",p=")
	parts := strings.Split(rest, ",")
	if len(parts) >= 2 && parts[0] == "c="+base64.StdEncoding.EncodeToString([]byte(x.header)) &&
		strings.HasPrefix(parts[1], "r=") && strings.HasSuffix(parts[1], x.nonce) {
		x.proof, _ = base64.StdEncoding.DecodeString(proof) // a part of it does not verify
	}
	x.signed += rest
	return Proof{User: x.user, Scram: x}
}

// proves reports whether the client has proved a password that a user, which may be nil, still has.
func (x *Scram) proves(u *User) bool {
	mechanism := x.secret.mechanism
	key := sign(mechanism, x.secret.StoredKey, x.signed)
	if len(x.proof) != len(key) {
		return false
	}
	subtle.XORBytes(key, key, x.proof)
	return hmac.Equal(digest(mechanism, key), u.secret(mechanism).StoredKey)
}

// Confirmation returns the server's last message, for a client whose proof was accepted.
func (x *Scram) Confirmation() string {
	return "v=" + base64.StdEncoding.EncodeToString(sign(x.secret.mechanism, x.secret.ServerKey, x.signed))
}
