// Package etcd is a metadata store of a cluster. It keeps its keys in etcd 3.4 or newer, at etcd's default settings.
//
// The keys below the prefix:
//
//	/keys/<key>       a key of the contract; its version and revision are etcd's
//	/sessions/<id>    exists while a session lives
//	/compaction       recent revisions with their times, from which the age of the history is known
//
// A commit is one transaction of etcd, and a session is a lease. Sessions that are open when the store is closed, or
// when its process is killed, expire after their timeout. Until then, a later session can take over their keys.
//
// While etcd is unavailable, calls wait as long as their context allows and then return an error. Watches and sessions
// survive. A commit that etcd may have received is never sent again; its error is ErrUnknown.
//
// The package imports nothing that another author of a plugin could not.
package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// Name is how configuration names this store.
const Name = "etcd"

// Version is this implementation's.
const Version = "1.0.0"

const (
	// callTimeout is the time limit for calls whose context has no earlier deadline.
	callTimeout = 10 * time.Second
	// operationsDefault is the default of etcd's --max-txn-ops.
	operationsDefault = 128
	// prefixBytesMax keeps the largest transaction within etcd's default of 1.5 MiB for a request.
	prefixBytesMax = 100
)

var (
	// ErrDenied means that etcd refuses the user or denies access to the keys.
	ErrDenied = errors.New("etcd denies access")
	// ErrOptions means that the options are wrong.
	ErrOptions = errors.New("etcd is misconfigured")
	// ErrClosed means that the store or watch was closed.
	ErrClosed = errors.New("metadata store or watch is closed")
)

// Options configure the connection to etcd and the keys used there. In JSON, times are nanoseconds.
type Options struct {
	Servers []string      `json:"servers"` // HOST:PORT each
	Prefix  string        `json:"prefix"`  // "/trunkline"
	Session time.Duration `json:"session"` // timeout without a call of Renew; etcd grants whole seconds
	// CompactAfter is the age at which the history of the whole etcd is compacted. 0: never.
	CompactAfter  time.Duration `json:"compact_after,omitempty"`
	OperationsMax int           `json:"max_txn_ops,omitempty"` // etcd's --max-txn-ops; 0: its default

	User     string `json:"user,omitempty"`
	Password string `json:"password,omitempty"`
	// With CAFile or CertFile, connections use TLS. Each connection reads the PEM files again.
	CAFile   string `json:"ca_file,omitempty"` // empty: the authorities of the system
	CertFile string `json:"cert_file,omitempty"`
	KeyFile  string `json:"key_file,omitempty"`
	Key      string `json:"key,omitempty"` // PEM in place of KeyFile

	Logger    *slog.Logger `json:"-"` // nil: slog.Default()
	Transport Transport    `json:"-"` // in place of Servers; may be nil

	// ReadFile reads the PEM files, for example with a limit. nil: os.ReadFile.
	ReadFile func(path string) ([]byte, error) `json:"-"`
}

// Transport leads to an etcd that another package runs. It must be safe for concurrent use.
type Transport interface {
	// Servers returns the names of the servers that may respond now.
	Servers() []string
	// Dial connects to one of the Servers.
	Dial(ctx context.Context, server string) (net.Conn, error)
	// Explain returns the likely reason for a failed call. It replaces etcd's own message in errors.
	Explain() string
}

func (o *Options) servers() []string {
	if o.Transport != nil {
		return o.Transport.Servers()
	}
	return o.Servers
}

// explain describes the failure of a call to some servers.
func (o *Options) explain(cause error, servers ...string) string {
	if o.Transport != nil {
		return o.Transport.Explain()
	}
	return fmt.Sprintf("etcd at %s: %s", strings.Join(servers, ","), rpctypes.ErrorDesc(cause))
}

func (o *Options) check() error {
	if len(o.Servers) == 0 && o.Transport == nil {
		return errors.New("no server is named")
	}
	for _, s := range o.Servers {
		if _, port, err := net.SplitHostPort(s); err != nil || port == "" {
			return fmt.Errorf("%q is not HOST:PORT", s)
		}
	}
	o.Prefix, o.OperationsMax = strings.TrimSuffix(o.Prefix, "/"), cmp.Or(o.OperationsMax, operationsDefault)
	switch {
	case metadata.CheckPrefix(o.Prefix+"/") != nil || len(o.Prefix) > prefixBytesMax:
		return fmt.Errorf("%q is not a prefix of at most %d bytes, such as /trunkline", o.Prefix, prefixBytesMax)
	case o.Session < time.Second:
		return fmt.Errorf("a session of %s; at least 1s", o.Session)
	case o.OperationsMax < metadata.OperationsMin:
		return fmt.Errorf("%d operations in a transaction; at least %d", o.OperationsMax, metadata.OperationsMin)
	}
	o.Logger = cmp.Or(o.Logger, slog.Default())
	_, err := o.readTLS()
	return err
}

// Store is one broker's view. It is safe for concurrent use.
type Store struct {
	opt  Options
	keys string // precedes the keys of the contract
	link *link

	granted  atomic.Int64 // seconds of the newest lease
	warnings atomic.Pointer[metadata.Warnings]

	life   context.Context // ends with Close
	cancel context.CancelFunc
	tasks  sync.WaitGroup
}

var _ metadata.Store = (*Store)(nil)

// Open returns a store at once. The first call finds out whether etcd answers.
func Open(opt Options) (*Store, error) {
	if err := opt.check(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrOptions, err)
	}
	s := &Store{opt: opt, keys: opt.Prefix + "/keys", link: newLink(opt)}
	s.warnings.Store(new(metadata.Warnings))
	s.life, s.cancel = context.WithCancel(context.Background())
	s.tasks.Go(func() { s.link.keep(s.life) })
	s.tasks.Go(s.tend)
	return s, nil
}

// Describe returns the limits, the session timeout that etcd has granted, and the warnings of the last examination.
func (s *Store) Describe(ctx context.Context) (metadata.Description, error) {
	return metadata.Description{
		Name: Name, Version: Version, Shared: true, Successors: true, SessionTimeout: time.Duration(s.granted.Load()) * time.Second,
		OperationsMax: s.opt.OperationsMax, Warnings: *s.warnings.Load(),
	}, ctx.Err()
}

func (s *Store) entry(kv *mvccpb.KeyValue) metadata.Entry {
	return metadata.Entry{
		Key: strings.TrimPrefix(string(kv.Key), s.keys), Value: kv.Value,
		Version: metadata.Version(kv.Version), Revision: metadata.Revision(kv.ModRevision), Session: metadata.SessionID(kv.Lease),
	}
}

// read makes a linearizable read of a key of etcd.
func (s *Store) read(ctx context.Context, key string, opts ...clientv3.OpOption) (resp *clientv3.GetResponse, _ error) {
	err := s.link.do(ctx, func(ctx context.Context, m *member) (err error) {
		resp, err = m.kv.Get(ctx, key, opts...)
		return err
	})
	return resp, err
}

// Get reads one key.
func (s *Store) Get(ctx context.Context, key string) (metadata.Entry, error) {
	if err := metadata.CheckKey(key); err != nil {
		return metadata.Entry{}, err
	}
	resp, err := s.read(ctx, s.keys+key)
	if err != nil {
		return metadata.Entry{}, err
	}
	if len(resp.Kvs) == 0 {
		return metadata.Entry{}, fmt.Errorf("%w: %s", metadata.ErrNotFound, key)
	}
	return s.entry(resp.Kvs[0]), nil
}

// List reads all keys below prefix.
func (s *Store) List(ctx context.Context, prefix string) (metadata.Snapshot, error) {
	if err := metadata.CheckPrefix(prefix); err != nil {
		return metadata.Snapshot{}, err
	}
	resp, err := s.read(ctx, s.keys+prefix, clientv3.WithPrefix())
	if err != nil {
		return metadata.Snapshot{}, err
	}
	snap := metadata.Snapshot{Revision: metadata.Revision(resp.Header.GetRevision()), Entries: make([]metadata.Entry, len(resp.Kvs))}
	for i, kv := range resp.Kvs {
		snap.Entries[i] = s.entry(kv)
	}
	return snap, nil
}

// Close ends watches and calls in progress, and leaves open sessions to expire. It may be called more than once.
func (s *Store) Close() error {
	s.cancel()
	s.tasks.Wait()
	return nil
}

// untilTick returns the time until the next multiple of a period, so that periodic tasks share their wake-ups.
func untilTick(period time.Duration) time.Duration {
	now := time.Now()
	return now.Truncate(period).Add(period).Sub(now)
}

// sleep reports whether a time has passed before ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
