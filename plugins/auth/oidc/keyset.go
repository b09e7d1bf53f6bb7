package oidc

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

const (
	keysAgeMax  = 24 * time.Hour
	fileVersion = 1
)

// keySet is the result of a download.
type keySet struct {
	Downloaded time.Time         `json:"downloaded"`
	Keys       []jose.JSONWebKey `json:"keys"`
	Endpoints  endpoints         `json:"endpoints"`
}

func (s keySet) expiry() time.Time { return s.Downloaded.Add(keysAgeMax) }

func (s keySet) isUsable() bool { return len(s.Keys) > 0 && time.Now().Before(s.expiry()) }

func (s keySet) verifies(t *token) bool {
	return s.isUsable() && slices.ContainsFunc(s.Keys, t.isSignedBy)
}

func (s keySet) ids() []string {
	var ids []string
	for _, key := range s.Keys {
		ids = append(ids, key.KeyID)
	}
	return ids
}

func (s keySet) lacksKey(key jose.JSONWebKey) bool {
	return !slices.ContainsFunc(s.Keys, func(own jose.JSONWebKey) bool { return reflect.DeepEqual(own.Key, key.Key) })
}

func (s keySet) lacksKeyID(t *token) bool {
	return t.header.KeyID != "" && !slices.Contains(s.ids(), t.header.KeyID)
}

// keyFile stores the last keySet of a provider.
type keyFile struct {
	dir    string // empty: nothing is stored
	header fileHeader
}

type fileHeader struct {
	Version int    `json:"version"`
	Issuer  string `json:"issuer"`
	JWKSURL string `json:"jwks_url,omitempty"` // as configured
}

type fileContent struct {
	fileHeader
	keySet
}

func (f keyFile) path() string {
	return filepath.Join(f.dir, fmt.Sprintf("keys-%.16x.json", sha256.Sum256([]byte(f.header.Issuer))))
}

// load returns an empty set if there is no file.
func (f keyFile) load() (keySet, error) {
	if f.dir == "" {
		return keySet{}, nil
	}
	var content fileContent
	text, err := vfs.ReadWhole(vfs.OS(), f.path(), 2*bodyBytesMax)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return keySet{}, nil
	case err != nil:
		return keySet{}, fmt.Errorf("read the stored keys: %w", err)
	case json.Unmarshal(text, &content) != nil:
		return keySet{}, fmt.Errorf("the stored keys in %s are corrupt", f.path())
	case content.fileHeader != f.header:
		return keySet{}, fmt.Errorf("the stored keys in %s belong to another issuer, jwks_url or format version", f.path())
	case time.Until(content.Downloaded) > clockTolerance:
		return keySet{}, fmt.Errorf("the stored keys in %s have a download time in the future", f.path())
	}
	return content.keySet, nil
}

func (f keyFile) store(s keySet) error {
	if f.dir == "" {
		return nil
	}
	text, err := json.Marshal(fileContent{f.header, s})
	if err == nil {
		err = vfs.MakeDirs(vfs.OS(), f.dir)
	}
	if err == nil {
		err = vfs.WriteDurably(vfs.OS(), f.path(), text)
	}
	if err == nil {
		return nil
	}
	// A restart must not restore a withdrawn key. A removal also works on a full disk.
	if old, _ := f.load(); slices.ContainsFunc(old.Keys, s.lacksKey) {
		_ = os.Remove(f.path())
	}
	return fmt.Errorf("store the keys for a restart: %w", err)
}
