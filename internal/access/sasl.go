package access

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base32"
	"encoding/base64"
	"fmt"
	"hash"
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

// The names of SCRAM's mechanisms.
const (
	ScramSHA256 = "SCRAM-SHA-256"
	ScramSHA512 = "SCRAM-SHA-512"
)

// Scram is the server's side of one exchange of RFC 5802, without channel binding. The server of the library for SCRAM
// cannot be used: it refuses librdkafka before 2.6.1, which repeats its own nonce before the combined one.
type Scram struct {
	hash     func() hash.Hash
	user     string
	salt     string
	verifier Verifier // empty: the user has no password
	header   string   // of the client's first message
	nonce    string
	signed   string // the messages so far
	proof    []byte // nil: the final message is wrong
}

// BeginScram returns the answer to the client's first message, or a nil Scram if that is malformed.
func (s *Set) BeginScram(mechanism, first string) (_ *Scram, answer string) {
	parts := strings.SplitN(first, ",", 5)
	if len(parts) < 4 || parts[0] != "n" && parts[0] != "y" || !strings.HasPrefix(parts[2], "n=") || !strings.HasPrefix(parts[3], "r=") ||
		parts[1] != "" && parts[1] != "a="+parts[2][2:] {
		return nil, ""
	}
	x := &Scram{hash: sha256.New, user: parts[2][2:], header: parts[0] + "," + parts[1] + ",", nonce: parts[3][2:] + rand.Text()} // no user's name needs escapes
	p := s.decoyFor(x.user)
	if u := s.User(x.user); u != nil && u.Password != nil {
		p = u.Password
	}
	if x.salt, x.verifier = string(p.Salt), p.SHA256; mechanism == ScramSHA512 {
		x.hash, x.verifier = sha512.New, p.SHA512
	}
	answer = fmt.Sprintf("r=%s,s=%s,i=%d", x.nonce, base64.StdEncoding.EncodeToString(p.Salt), p.Iterations)
	x.signed = first[len(x.header):] + "," + answer + ","
	return x, answer
}

// decoyFor returns a password without verifiers. Its salt is the same at each attempt and broker, as a real one is.
func (s *Set) decoyFor(name string) *Password {
	secret := sha256.New()
	if s != nil && s.withPassword != nil {
		secret.Write(s.withPassword.first().Password.SHA256.ServerKey)
	}
	secret.Write([]byte(name))
	return &Password{Salt: []byte(base32.StdEncoding.EncodeToString(secret.Sum(nil))[:len(rand.Text())]), Iterations: iterations}
}

// Proof returns the proof in the client's final message. Call it once.
func (x *Scram) Proof(final string) Proof {
	rest, proof, _ := strings.Cut(final, ",p=")
	parts := strings.Split(rest, ",")
	if len(parts) >= 2 && parts[0] == "c="+base64.StdEncoding.EncodeToString([]byte(x.header)) && strings.HasPrefix(parts[1], "r=") && strings.HasSuffix(parts[1], x.nonce) {
		x.proof, _ = base64.StdEncoding.DecodeString(proof) // a part of it does not verify
	}
	x.signed += rest
	return Proof{User: x.user, Scram: x}
}

func (x *Scram) sign(key []byte) []byte {
	mac := hmac.New(x.hash, key)
	mac.Write([]byte(x.signed))
	return mac.Sum(nil)
}

// matches reports whether the client has proved a password.
func (x *Scram) matches(p *Password) bool {
	key, h := x.sign(x.verifier.StoredKey), x.hash()
	if len(x.proof) != len(key) {
		return false
	}
	subtle.XORBytes(key, key, x.proof)
	h.Write(key)
	return hmac.Equal(h.Sum(nil), x.verifier.StoredKey) && x.salt == string(p.Salt)
}

// Confirmation returns the server's last message, for a client whose proof was accepted.
func (x *Scram) Confirmation() string {
	return "v=" + base64.StdEncoding.EncodeToString(x.sign(x.verifier.ServerKey))
}
