// Package savedlogin stores the tokens of trunkline login, and refreshes them. Each server has one file, which is replaced
// as a whole. Writers hold a lock on a second file, because many providers accept a refresh token only once.
package savedlogin

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/platform"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/profile"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

const (
	formatVersion = 1
	lockTimeout   = 15 * time.Second // longer than a refresh
	lockPause     = 20 * time.Millisecond
)

// Login is the content of a file.
type Login struct {
	Version  int                 `json:"version"`
	Server   string              `json:"server"`
	Cluster  string              `json:"cluster"` // its id, because another cluster may later have the address
	UsesTLS  bool                `json:"uses_tls"`
	TLS      profile.Login       `json:"tls"` // only the TLS settings, with absolute paths
	User     string              `json:"user"`
	Provider answer.BrowserLogin `json:"provider"`

	Token        string    `json:"token"`
	RefreshToken string    `json:"refresh_token,omitempty"`
	Expiry       time.Time `json:"expiry,omitzero"` // zero: unknown
	RefreshAt    time.Time `json:"refresh_at"`
}

// File is the place of one server's login. It is safe for concurrent use, also by several processes.
type File struct {
	Server string // the sorted addresses, with commas between them

	path    string
	failure atomic.Pointer[failedRefresh] // the last one of this process, or nil
}

// For returns the file for the addresses of a server's URL. The file need not exist.
func For(store profile.Store, addresses []string) *File {
	server := strings.ToLower(strings.Join(slices.Sorted(slices.Values(addresses)), ","))
	name := fmt.Sprintf("%.16x.json", sha256.Sum256([]byte(server)))
	return &File{Server: server, path: filepath.Join(store.LoginDir(), name)}
}

// Load returns nil if no login is saved.
func (f *File) Load() (*Login, error) {
	info, err := os.Stat(f.path)
	if err != nil { // commands also work without access to the configuration directory
		return nil, nil
	}
	if info.Mode()&0o077 != 0 && runtime.GOOS != "windows" {
		return nil, fmt.Errorf("login file %s has a secret, and other users have access to it; run chmod 600 on it", f.path)
	}
	text, err := smallfile.Read(f.path)
	if err != nil {
		return nil, err
	}
	l := new(Login)
	if json.Unmarshal(text, l) != nil || l.Version != formatVersion || l.Server != f.Server {
		return nil, fmt.Errorf("login file %s is not valid; run trunkline login or trunkline logout", f.path)
	}
	return l, nil
}

// Save replaces the login.
func (f *File) Save(ctx context.Context, l *Login) error {
	lock, err := f.lock(ctx, lockTimeout)
	if err != nil {
		return err
	}
	defer lock.Close()
	return f.saveLocked(l)
}

func (f *File) saveLocked(l *Login) error {
	l.Version = formatVersion
	l.Server = f.Server
	text, err := json.Marshal(l)
	if err != nil {
		return err
	}
	return profile.WritePrivate(f.path, text)
}

// Remove deletes the login. It waits for a refresh in progress, which would save the login again.
func (f *File) Remove(ctx context.Context) (existed bool, _ error) {
	if _, err := os.Lstat(f.path); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	lock, err := f.lock(ctx, lockTimeout)
	if err != nil {
		return true, err
	}
	defer lock.Close()
	return true, os.RemoveAll(f.path)
}

// lock returns a file that holds the lock until it is closed.
func (f *File) lock(ctx context.Context, timeout time.Duration) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(f.path), 0o700); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(f.path+".lock", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		err := platform.Lock(file)
		if err == nil {
			return file, nil
		}
		if backoff.Sleep(ctx, lockPause) != nil {
			file.Close()
			return nil, fmt.Errorf("lock %s, which is held while a refresh waits for the identity provider: %w", file.Name(), err)
		}
	}
}
