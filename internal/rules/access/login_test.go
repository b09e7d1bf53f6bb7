package access

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"net/url"
	"strings"
	"testing"

	"github.com/nats-io/nkeys"
	"github.com/xdg-go/scram"
)

func TestVerify(t *testing.T) {
	pair, _ := nkeys.CreateUser()
	public, _ := pair.PublicKey()
	signature, _ := pair.Sign([]byte("nonce"))
	signed := base64.RawURLEncoding.EncodeToString(signature)
	token, stored := NewToken()
	users := NewSet(&User{Name: "p", Password: NewPassword("pass wörd")}, &User{Name: "t", Token: stored}, &User{Name: "n", NKey: public},
		&User{Name: "c", Certificate: "shop"}, &User{Name: "uri", Certificate: "spiffe://a/b"})
	named := func(name string, uris ...*url.URL) *x509.Certificate {
		return &x509.Certificate{Subject: pkix.Name{CommonName: name}, URIs: uris}
	}
	for name, test := range map[string]struct {
		proof Proof
		want  string // the user, or the error
	}{
		"password":                {Proof{User: "p", Password: "pass wörd"}, "p"},
		"wrong password":          {Proof{User: "p", Password: "pass word"}, "wrong password"},
		"unknown user":            {Proof{User: "x", Password: "pass wörd"}, "no such user"},
		"user without a password": {Proof{User: "t"}, "the user has no password"},
		"local user":              {Proof{User: Local}, "the user has no password"},
		"token":                   {Proof{Token: token}, "t"},
		"hash of the token":       {Proof{Token: stored}, "no user has this token"},
		"nkey":                    {Proof{NKey: public, Signature: signed, Nonce: "nonce"}, "n"},
		"nkey in padded base64":   {Proof{NKey: public, Signature: base64.StdEncoding.EncodeToString(signature), Nonce: "nonce"}, "n"},
		"repeated signature":      {Proof{NKey: public, Signature: signed, Nonce: "other"}, "wrong signature"},
		"no signature":            {Proof{NKey: public, Nonce: "nonce"}, "wrong signature"},
		"short nkey":              {Proof{NKey: public[:20], Signature: signed, Nonce: "nonce"}, "no user has this nkey"},
		"certificate":             {Proof{Certificate: named("shop")}, "c"},
		"URI before common name":  {Proof{Certificate: named("shop", &url.URL{Scheme: "spiffe", Host: "a", Path: "/b"})}, "uri"},
		"certificate of a name":   {Proof{Certificate: named("p")}, "no user has this certificate"},
		"certificate of no name":  {Proof{Certificate: named("")}, "no user has this certificate"},
		"secret before the rest":  {Proof{Token: "x", Certificate: named("shop")}, "no user has this token"},
		"nothing":                 {Proof{}, "no credentials"},
	} {
		u, credential, err := users.Verify(test.proof)
		if err != nil && err.Error() != test.want || err == nil && (u.Name != test.want || !users.Has(u.Name, credential)) {
			t.Errorf("%s: %v, %v, want %s", name, u, err, test.want)
		}
	}
}

func TestPasswordWorksInSCRAMExchange(t *testing.T) {
	p := NewPassword("pencil")
	for _, test := range []struct {
		hash scram.HashGeneratorFcn
		keys Verifier
	}{{scram.SHA256, p.SHA256}, {scram.SHA512, p.SHA512}} {
		client, _ := test.hash.NewClient("user", "pencil", "")
		server, _ := test.hash.NewServer(func(string) (scram.StoredCredentials, error) {
			return scram.StoredCredentials{
				KeyFactors: scram.KeyFactors{Salt: string(p.Salt), Iters: p.Iterations},
				StoredKey:  test.keys.StoredKey, ServerKey: test.keys.ServerKey,
			}, nil
		})
		ours, theirs := server.NewConversation(), client.NewConversation()
		for message, _ := theirs.Step(""); !ours.Done(); message, _ = theirs.Step(message) {
			message, _ = ours.Step(message)
		}
		if !ours.Valid() || !theirs.Valid() {
			t.Errorf("the verifier of %d bytes does not work", len(test.keys.StoredKey))
		}
	}
}

func TestCheckChange(t *testing.T) {
	root, shop := &User{Name: "root", Admin: true, Token: "r"}, &User{Name: "shop", NKey: "k"}
	users := NewSet(root, shop, &User{Name: "old", Admin: true})
	for _, test := range []struct {
		users *Set
		name  string
		user  *User
		want  string
	}{
		{nil, "root", root, ""},
		{nil, "shop", shop, "first user"},
		{nil, "root", &User{Name: "root", Admin: true}, "first user"},
		{users, "shop", nil, ""},
		{users, "old", nil, ""},
		{users, "root", nil, "last administrator"},
		{users, "root", &User{Name: "root", Token: "r"}, "last administrator"},
		{users, "root", &User{Name: "root", Admin: true}, "last administrator"},
		{users, "twin", &User{Name: "twin", NKey: "k"}, "user shop has this nkey"},
		{users, "shop", &User{Name: "shop", NKey: "k", Rules: make([]Rule, RulesMax+1)}, "more than 800 rules"},
	} {
		if err := test.users.CheckChange(test.name, test.user); (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.What, test.want) {
			t.Errorf("%s as %+.1v: %v, want %q", test.name, test.user, err, test.want)
		}
	}
}
