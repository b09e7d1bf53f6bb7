// Command trunkline-plugin-auth-apikey is an auth plugin for Trunkline. It accepts the API keys whose SHA-256 hashes are in
// its configuration. The keys must be long and random, because the hash is fast.
//
// It is an example: replace the lookup in Authenticate by a call to your backend.
package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"regexp"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
)

const (
	name    = "apikey"
	version = "1.0.0"

	issuer  = "plugin://" + name // the identities of users are bound to it, so it must not change
	session = time.Hour          // how long a client can stay connected after its key is removed
)

// keyring holds the operator's settings.
type keyring struct {
	Keys map[string]owner `json:"keys"` // by the hash of the key
}

type owner struct {
	Subject string   `json:"subject"`
	Groups  []string `json:"groups"`
}

var hashPattern = regexp.MustCompile(`^[0-9a-f]{64}$`)

// Validate is called by the SDK. Its error quotes no entry, which may be a key by mistake.
func (k *keyring) Validate() error {
	for hash, o := range k.Keys {
		if !hashPattern.MatchString(hash) || o.Subject == "" {
			return errors.New("each entry of keys needs a SHA-256 hash in lowercase hexadecimal, and a subject")
		}
	}
	return nil
}

// Authenticate rejects only a wrong secret. If your backend is down, return any other error, so that clients retry.
func (k *keyring) Authenticate(_ context.Context, c auth.Credentials) (auth.Identity, error) {
	hash := sha256.Sum256([]byte(c.Secret))
	o, ok := k.Keys[hex.EncodeToString(hash[:])]
	if !ok {
		return auth.Identity{}, auth.Reject("the API key is unknown")
	}
	return auth.Identity{Provider: name, Issuer: issuer, Subject: o.Subject, Groups: o.Groups, Expiry: time.Now().Add(session)}, nil
}

// Providers should contact your backend if probe is set, and report a failure in the field Problem.
func (k *keyring) Providers(_ context.Context, probe bool) ([]auth.Provider, error) {
	return []auth.Provider{{Name: name, Issuer: issuer}}, nil
}

func main() {
	keys := new(keyring)
	sdk.Serve(sdk.Plugin{Kind: sdk.KindAuth, Name: name, Version: version, Config: keys, Auth: keys})
}
