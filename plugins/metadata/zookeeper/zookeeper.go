// Package zookeeper is the metadata store of a cluster. It keeps its keys in ZooKeeper 3.5 or newer.
//
// ZooKeeper's own watches skip states, and each of its reads returns one node. Therefore each commit also appends its
// changes to a log in ZooKeeper (see layout.go). Each store follows this log and keeps a copy of all keys in memory.
// After a sync, the copy answers lists as of one revision, and watchers get every change. A revision is a zxid.
//
// Each session is a ZooKeeper session with its own connection. Its keys are ordinary nodes. When a session ends, the
// first store that notices deletes them with a normal commit. Sessions that are open when the store is closed, or when
// its process is killed, expire after their timeout. Until then, a later session can take over their keys.
//
// While ZooKeeper is unavailable, calls wait as long as their context allows and then return an error. Watches and
// sessions survive. If the connection is lost during a commit, the store looks for the commit in the log and repeats it
// if it is not there. The log's version is a guard, so it cannot be applied twice. If the outcome stays unknown, the
// error is ErrUnknown.
//
// The package assumes that nothing else writes below its chroot and that all metadata fits into memory, as ZooKeeper
// itself does.
package zookeeper

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/history"
)

// Name is how configuration names this store.
const Name = "zookeeper"

// Version is this implementation's.
const Version = "1.0.0"

const (
	// callTimeout is the time limit for calls whose context has no earlier deadline.
	callTimeout = 10 * time.Second
	// rootBytesMax and digestBytesMax keep the overhead of each operation within what TxnBytesMax allows for.
	rootBytesMax   = 100
	digestBytesMax = 128
	// sessionMin is the shortest timeout that a busy machine can keep up with.
	sessionMin = 500 * time.Millisecond
)

var (
	// ErrFormat means that the data below the chroot belongs to another program or to a newer version.
	ErrFormat = errors.New("not metadata that this version can read")
	// ErrDenied means that ZooKeeper denies access to the nodes.
	ErrDenied = errors.New("ZooKeeper denies access")
	// ErrOptions says that the store was set up wrongly.
	ErrOptions = errors.New("ZooKeeper is misconfigured")
	// ErrClosed says that the store or watch was closed.
	ErrClosed = history.ErrClosed
)

// Options configures the connection to ZooKeeper and the path used there.
type Options struct {
	Servers []string      // HOST:PORT each
	Chroot  string        // "/trunkline"; made where it is missing. "" and "/" are the root
	Session time.Duration // session timeout, within the limits of the servers
	Digest  string        // "user:password" for access to the nodes; empty: no restriction
	Logger  *slog.Logger  // nil: slog.Default()
	// RequireRenew ends a session when Renew was not called for its timeout. Otherwise this process would keep the
	// session of a broker alive that hangs or is paused.
	RequireRenew bool
	// With CAFile or CertFile, connections use TLS. Each connection reads the PEM files again.
	CAFile, CertFile, KeyFile string
	Key                       string // PEM in place of KeyFile

	names *names // set by Open
}

func (o *Options) check() error {
	if len(o.Servers) == 0 {
		return fmt.Errorf("%w: no server is named", ErrOptions)
	}
	for _, s := range o.Servers {
		if _, port, err := net.SplitHostPort(s); err != nil || port == "" {
			return fmt.Errorf("%w: %q is not HOST:PORT", ErrOptions, s)
		}
	}
	if o.Chroot = strings.TrimSuffix(o.Chroot, "/"); o.Chroot != "" {
		if err := metadata.CheckKey(o.Chroot); err != nil || len(o.Chroot) > rootBytesMax {
			return fmt.Errorf("%w: %q is not a chroot of at most %d bytes", ErrOptions, o.Chroot, rootBytesMax)
		}
	}
	if user, password, ok := strings.Cut(o.Digest, ":"); o.Digest != "" && (!ok || user == "" || password == "") || len(o.Digest) > digestBytesMax {
		return fmt.Errorf("%w: the digest is not USER:PASSWORD of at most %d bytes", ErrOptions, digestBytesMax)
	}
	if o.Session < sessionMin {
		return fmt.Errorf("%w: a session of %s; at least %s", ErrOptions, o.Session, sessionMin)
	}
	if _, err := o.readTLS(); err != nil {
		return fmt.Errorf("%w: %w", ErrOptions, err)
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	return nil
}

// acl returns the access list for the store's nodes.
func (o *Options) acl() []zk.ACL {
	if user, password, ok := strings.Cut(o.Digest, ":"); ok {
		return zk.DigestACL(zk.PermAll, user, password)
	}
	return zk.WorldACL(zk.PermAll)
}

// Store is one broker's view. It is safe for concurrent use.
type Store struct {
	opt     Options
	log     *slog.Logger
	layout  layout
	acl     []zk.ACL
	link    *link
	mirror  *mirror
	history *history.History

	life   context.Context // ends with Close
	cancel context.CancelFunc
	tasks  sync.WaitGroup
	poke   chan struct{} // wakes the follower; one is enough
	trim   chan struct{} // wakes the trimmer; one is enough

	mu     sync.Mutex
	closed bool
}

var _ metadata.Store = (*Store)(nil)

// Open returns a store at once; that ZooKeeper answers, the first call finds out.
func Open(opt Options) (*Store, error) {
	if err := opt.check(); err != nil {
		return nil, err
	}
	opt.names = newNames()
	l, err := newLink(opt, true)
	if err != nil {
		opt.names.close()
		return nil, err
	}
	s := &Store{
		opt: opt, log: opt.Logger, layout: layout{root: opt.Chroot}, acl: opt.acl(),
		link: l, mirror: newMirror(), history: history.New(0),
		poke: make(chan struct{}, 1), trim: make(chan struct{}, 1),
	}
	s.life, s.cancel = context.WithCancel(context.Background())
	s.tasks.Go(s.follow)
	s.tasks.Go(s.reap)
	s.tasks.Go(s.trimNow)
	if opt.Digest != "" {
		s.tasks.Go(s.protect)
	}
	return s, nil
}

// Describe returns name and version, and the session timeout that ZooKeeper has granted.
func (s *Store) Describe(ctx context.Context) (metadata.Description, error) {
	_, granted := s.link.session()
	return metadata.Description{Name: Name, Version: Version, Shared: true, Successors: true, SessionTimeout: granted}, ctx.Err()
}

// bound sets a call's deadline slightly before its caller's, so that the caller gets an error with a reason.
func bound(ctx context.Context) (context.Context, context.CancelFunc) {
	left := callTimeout
	if end, ok := ctx.Deadline(); ok {
		left = min(left, time.Until(end)*9/10)
	}
	return context.WithTimeout(ctx, left)
}

// Get reads one key, after a sync.
func (s *Store) Get(ctx context.Context, key string) (metadata.Entry, error) {
	if err := errors.Join(metadata.CheckKey(key), ctx.Err()); err != nil {
		return metadata.Entry{}, err
	}
	ctx, done := bound(ctx)
	defer done()
	if err := s.mirror.await(ctx, s.link); err != nil { // without loaded data, a missing key would look the same as missing data
		return metadata.Entry{}, err
	}
	if err := s.sync(ctx); err != nil {
		return metadata.Entry{}, err
	}
	e, err := s.readKey(ctx, key)
	if errors.Is(err, zk.ErrNoNode) {
		return metadata.Entry{}, fmt.Errorf("%w: %s", metadata.ErrNotFound, key)
	}
	return e, err
}

// sync lets the server we talk to catch up with the leader.
func (s *Store) sync(ctx context.Context) error {
	_, err := read(ctx, s.link, func(c *zk.Conn) (string, error) { return c.Sync(s.layout.log()) })
	return s.clarify(err)
}

// node is a node's data with its stat.
type node struct {
	data []byte
	stat *zk.Stat
}

func (s *Store) readNode(ctx context.Context, path string) (node, error) {
	n, err := read(ctx, s.link, func(c *zk.Conn) (node, error) {
		data, stat, err := c.Get(path)
		return node{data, stat}, err
	})
	return n, s.clarify(err)
}

func (s *Store) readChildren(ctx context.Context, path string) ([]string, error) {
	names, err := read(ctx, s.link, func(c *zk.Conn) ([]string, error) {
		names, _, err := c.Children(path)
		return names, err
	})
	return names, s.clarify(err)
}

func (s *Store) readKey(ctx context.Context, key string) (metadata.Entry, error) {
	n, err := s.readNode(ctx, s.layout.key(key))
	if err != nil {
		return metadata.Entry{}, err
	}
	return decodeEntry(key, n.data, n.stat)
}

// clarify adds advice to ZooKeeper's errors about access rights.
func (s *Store) clarify(err error) error {
	if errors.Is(err, zk.ErrNoAuth) || errors.Is(err, zk.ErrAuthFailed) {
		return fmt.Errorf("%w below %s: the nodes were made with another digest, "+
			"or with one where there is none now, or an administrator has restricted them", ErrDenied, s.layout.root+"/")
	}
	return err
}

// List reads all keys below prefix, from memory, when that is as new as ZooKeeper.
func (s *Store) List(ctx context.Context, prefix string) (metadata.Snapshot, error) {
	if err := errors.Join(metadata.CheckPrefix(prefix), ctx.Err()); err != nil {
		return metadata.Snapshot{}, err
	}
	ctx, done := bound(ctx)
	defer done()
	if err := s.refresh(ctx); err != nil {
		return metadata.Snapshot{}, err
	}
	return s.mirror.list(prefix), nil
}

// Watch watches prefix. ctx limits only the search for the newest revision.
func (s *Store) Watch(ctx context.Context, prefix string, after metadata.Revision) (metadata.Watcher, error) {
	if err := errors.Join(metadata.CheckPrefix(prefix), ctx.Err()); err != nil {
		return nil, err
	}
	ctx, done := bound(ctx)
	defer done()
	if err := s.refresh(ctx); err != nil {
		return nil, err
	}
	return s.history.Watch(prefix, after)
}

// refresh returns when the mirror contains every commit, of any store, that had returned before.
func (s *Store) refresh(ctx context.Context) error {
	for {
		if err := s.mirror.await(ctx, s.link); err != nil {
			return err
		}
		gen := s.mirror.place().gen
		if err := s.sync(ctx); err != nil {
			return err
		}
		n, err := s.readNode(ctx, s.layout.generation(gen))
		switch {
		case errors.Is(err, zk.ErrNoNode): // trimmed away meanwhile; the mirror will find out
			s.wake()
			if backoff.Sleep(ctx, againAfter) != nil {
				return s.link.unavailable(ctx)
			}
			continue
		case err != nil:
			return err
		}
		if err := s.reach(ctx, place{gen, int64(n.stat.Version)}); err != nil {
			return err
		}
		if s.mirror.place().gen == gen {
			return nil
		}
	}
}

// reach waits until the mirror is at p.
func (s *Store) reach(ctx context.Context, p place) error {
	for {
		at, changed := s.mirror.watch()
		if !at.before(p) {
			return nil
		}
		s.wake()
		select {
		case <-changed:
		case <-ctx.Done():
			return s.link.unavailable(ctx)
		}
	}
}

func (s *Store) wake() {
	select {
	case s.poke <- struct{}{}:
	default:
	}
}

// Close ends watches and calls in progress, leaves open sessions to expire, and waits for all goroutines. It may be
// called more than once.
func (s *Store) Close() error {
	s.mu.Lock()
	again := s.closed
	s.closed = true
	s.mu.Unlock()
	if !again {
		s.cancel() // sessions are lost with it
		s.history.Close()
		s.mirror.fail(ErrClosed)
		s.link.close()
		s.opt.names.close()
	}
	s.tasks.Wait()
	return nil
}

// randomID names a commit.
func randomID() string { return rand.Text() }
