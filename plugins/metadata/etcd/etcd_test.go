package etcd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/goleak"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// options have sessions that outlast each test.
func options(servers ...*etcdtest.Server) Options {
	return Options{Servers: etcdtest.Addresses(servers), Prefix: "/test", Session: time.Hour, Logger: slog.New(slog.DiscardHandler)}
}

func open(t *testing.T, opt Options) *Store {
	t.Helper()
	s, err := Open(opt)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// retry repeats a call as the core does, and returns its first lasting result.
func retry[T any](t *testing.T, call func() (T, error)) (result T, err error) {
	t.Helper()
	etcdtest.Eventually(t, "etcd answers", func() bool {
		result, err = call()
		return !errors.Is(err, metadata.ErrUnavailable) && !errors.Is(err, metadata.ErrUnknown)
	})
	return result, err
}

func must[T any](t *testing.T, call func() (T, error)) T {
	t.Helper()
	result, err := retry(t, call)
	if err != nil {
		t.Fatal(err)
	}
	return result
}

func putting(key, value string) metadata.Txn {
	return metadata.Txn{Puts: []metadata.Put{{Key: key, Value: []byte(value)}}}
}

func put(t *testing.T, s *Store, key string) metadata.Revision {
	t.Helper()
	return must(t, func() (metadata.Revision, error) { return s.Commit(t.Context(), putting(key, "v")) })
}

func begin(t *testing.T, s *Store) metadata.Session {
	t.Helper()
	return must(t, func() (metadata.Session, error) { return s.Session(t.Context()) })
}

func renew(t *testing.T, n metadata.Session) error {
	t.Helper()
	_, err := retry(t, func() (time.Time, error) { return n.Renew(t.Context()) })
	return err
}

func watch(t *testing.T, s *Store, after metadata.Revision) (metadata.Watcher, error) {
	t.Helper()
	w, err := retry(t, func() (metadata.Watcher, error) { return s.Watch(t.Context(), "/", after) })
	if err == nil {
		t.Cleanup(func() { _ = w.Close() })
	}
	return w, err
}

// readUntil returns the keys that a watcher delivers up to one, without repetitions in a row.
func readUntil(t *testing.T, w metadata.Watcher, key string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), etcdtest.Patience)
	defer cancel()
	var keys []string
	for !slices.Contains(keys, key) {
		events, err := w.Next(ctx)
		if err != nil {
			return "", err
		}
		for _, e := range events {
			keys = append(keys, e.Key)
		}
	}
	return strings.Join(slices.Compact(keys), " "), nil
}

// administer makes a call of etcd on the store's connection.
func administer(t *testing.T, s *Store, call func(context.Context, *member) error) {
	t.Helper()
	must(t, func() (any, error) { return nil, s.link.do(t.Context(), call) })
}

func awaitWarning(t *testing.T, s *Store, text string, want bool) {
	t.Helper()
	etcdtest.Eventually(t, fmt.Sprintf("a warning with %q is %t", text, want), func() bool {
		d, _ := s.Describe(t.Context())
		return slices.ContainsFunc(d.Warnings.All(), func(w metadata.Warning) bool { return strings.Contains(w.What, text) }) == want
	})
}

func briefly(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	t.Cleanup(cancel)
	return ctx
}

func TestOpenRefusesWrongOptions(t *testing.T) {
	address := testenv.ReserveAddress(t)
	for says, change := range map[string]func(*Options){
		"no server":       func(o *Options) { o.Servers = nil },
		"not HOST:PORT":   func(o *Options) { o.Servers = []string{"http://" + address} },
		"is not a prefix": func(o *Options) { o.Prefix = "test" },
		"at least 1s":     func(o *Options) { o.Session = 0 },
		"at least 64":     func(o *Options) { o.OperationsMax = 10 },
		"no such file":    func(o *Options) { o.CAFile = t.TempDir() + "/missing" },
		"no certificate":  func(o *Options) { o.CAFile = os.DevNull },
		"etcd.key_file":   func(o *Options) { o.CertFile, o.KeyFile = os.DevNull, os.DevNull },
	} {
		opt := Options{Servers: []string{address}, Prefix: "/test", Session: time.Second}
		change(&opt)
		if _, err := Open(opt); !errors.Is(err, ErrOptions) || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", says, err)
		}
	}
}

func TestWarningsReportProblemsForOperator(t *testing.T) {
	for _, tc := range []struct {
		status status
		err    error
		want   []string
	}{
		{status{version: "3.4.31", bytes: 79 << 20, quota: 100 << 20}, metadata.ErrUnavailable, nil},
		{status{version: "3.5.13", bytes: 79 << 20, quota: -1}, nil, nil},
		{status{version: "3.6.0", bytes: 81 << 20, quota: 100 << 20}, nil, []string{"quota of 100 MiB"}},
		{status{version: "3.6.0", corrupt: true}, nil, []string{"CORRUPT"}},
		{status{version: "3.4.30", full: true}, nil, []string{"NOSPACE", "etcd 3.4.30 can end"}},
		{status{version: "3.5.12"}, nil, []string{"15247"}},
		{status{}, ErrDenied, []string{"does not show its size", "compact its history"}},
	} {
		got := warnings(map[string]status{"a:1": tc.status, "b:1": tc.status}, tc.err, tc.err)
		if !slices.EqualFunc(got, tc.want, func(w metadata.Warning, text string) bool { return strings.Contains(w.What, text) && w.Fix != "" }) {
			t.Errorf("%+v: %+v", tc.status, got)
		}
	}
}

func TestWatchAndSessionSurviveOutage(t *testing.T) {
	t.Parallel()
	server := etcdtest.Start(t)
	s := open(t, options(server))
	n := begin(t, s)
	w, _ := watch(t, s, put(t, s, "/before"))
	server.Kill()
	etcdtest.Eventually(t, "a commit fails definitely, with address and reason", func() bool {
		_, err := s.Commit(briefly(t), putting("/never", "v"))
		return errors.Is(err, metadata.ErrUnavailable) && strings.Contains(err.Error(), server.Address) && strings.Contains(err.Error(), "refused")
	})
	if _, err := n.Renew(briefly(t)); err == nil || errors.Is(err, metadata.ErrSessionLost) {
		t.Errorf("renew without etcd: %v", err)
	}
	server.Restart()
	put(t, open(t, options(server)), "/after")
	if keys, err := readUntil(t, w, "/after"); keys != "/after" {
		t.Errorf("watched %q, %v", keys, err)
	}
	if err := renew(t, n); err != nil {
		t.Error(err)
	}
}

func TestCommitWithoutAnswerIsUnknown(t *testing.T) {
	t.Parallel()
	server := etcdtest.Start(t)
	s := open(t, options(server))
	for round := 0; ; round++ { // a probe may notice the pause first; then nothing is sent
		key := fmt.Sprint("/k", round)
		put(t, s, "/ready")
		server.Pause()
		_, err := s.Commit(briefly(t), putting(key, "v"))
		server.Resume()
		if errors.Is(err, metadata.ErrUnknown) {
			return
		}
		if _, found := retry(t, func() (metadata.Entry, error) { return s.Get(t.Context(), key) }); err == nil ||
			!errors.Is(found, metadata.ErrNotFound) || round == 20 {
			t.Fatalf("round %d: commit: %v; get: %v", round, err, found)
		}
	}
}

func TestStoreLeavesALeaderThatHangs(t *testing.T) {
	t.Parallel()
	all := etcdtest.StartCluster(t)
	s := open(t, options(all...))
	n := begin(t, s)
	w, _ := watch(t, s, put(t, s, "/before"))
	for _, key := range []string{"/leader", "/own"} {
		victim := etcdtest.Leader(t, all)
		if key == "/own" {
			administer(t, s, func(_ context.Context, m *member) error {
				victim = all[slices.Index(etcdtest.Addresses(all), m.address)]
				return nil
			})
		}
		victim.Pause()
		put(t, s, key)
		if keys, err := readUntil(t, w, key); !strings.HasSuffix(keys, key) {
			t.Errorf("watched %q, %v", keys, err)
		}
		if err := renew(t, n); err != nil {
			t.Error(err)
		}
		victim.Resume()
		victim.WaitReady()
	}
}

func TestEmptyEtcdEndsWatchAndSession(t *testing.T) {
	t.Parallel()
	server := etcdtest.Start(t)
	s := open(t, options(server))
	n := begin(t, s)
	w, _ := watch(t, s, put(t, s, "/before"))
	server.Kill()
	if err := os.RemoveAll(server.Data()); err != nil {
		t.Fatal(err)
	}
	server.Restart()
	if _, err := readUntil(t, w, "/never"); !errors.Is(err, metadata.ErrCompacted) {
		t.Errorf("watch: %v", err)
	}
	if err := renew(t, n); !errors.Is(err, metadata.ErrSessionLost) {
		t.Fatalf("renew: %v", err)
	}
	<-n.Lost()
}

func TestSessionWithoutRenewalEnds(t *testing.T) {
	t.Parallel()
	opt := options(etcdtest.Start(t))
	opt.Session = time.Second
	s := open(t, opt)
	n := begin(t, s)
	if d, _ := s.Describe(t.Context()); d.SessionTimeout != 2*time.Second {
		t.Errorf("etcd's shortest lease is described as %s", d.SessionTimeout)
	}
	etcdtest.Eventually(t, "the session has ended", func() bool {
		_, err := s.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: "/live", Session: n.ID()}}})
		return errors.Is(err, metadata.ErrSessionLost)
	})
	if err := renew(t, n); !errors.Is(err, metadata.ErrSessionLost) {
		t.Errorf("renew: %v", err)
	}
}

func TestOnlyOldHistoryIsCompacted(t *testing.T) {
	t.Parallel()
	opt := options(etcdtest.Start(t))
	start := time.Now()
	var revisions []metadata.Revision
	for _, minutes := range []time.Duration{0, 20, 40, 85} { // each time in a new process
		s := &Store{opt: opt, link: open(t, opt).link}
		s.opt.CompactAfter = time.Hour
		revisions = append(revisions, put(t, open(t, opt), "/k"))
		must(t, func() (any, error) { return nil, s.compact(t.Context(), start.Add(minutes*time.Minute)) })
	}
	s := open(t, opt)
	for i, want := range []error{metadata.ErrCompacted, nil, nil, nil} {
		if _, err := watch(t, s, revisions[i]); !errors.Is(err, want) {
			t.Errorf("watch after revision %d of %d: %v", i, len(revisions), err)
		}
	}
	opt.CompactAfter = time.Second
	s = open(t, opt)
	etcdtest.Eventually(t, "the store compacts by itself", func() bool {
		_, err := watch(t, s, revisions[3])
		return errors.Is(err, metadata.ErrCompacted)
	})
}

func TestExceededQuotaIsReportedAndRecoverable(t *testing.T) {
	t.Parallel()
	s := open(t, options(etcdtest.Start(t, "--quota-backend-bytes", fmt.Sprint(4<<20), "--backend-batch-limit", "1")))
	n := begin(t, s)
	fill := func() error {
		_, err := s.Commit(t.Context(), putting("/k", strings.Repeat("v", 20<<10)))
		return err
	}
	for found, near := make(map[string]status), false; !near; {
		must(t, func() (any, error) { return nil, fill() })
		administer(t, s, func(ctx context.Context, m *member) error {
			err := m.examine(ctx, found)
			near = found[m.address].bytes > 4<<20*82/100
			return err
		})
	}
	awaitWarning(t, s, "quota of 4 MiB", true)
	var err error
	etcdtest.Eventually(t, "a commit is refused with advice", func() bool { err = fill(); return errors.Is(err, errFull) })
	if !errors.Is(err, metadata.ErrUnknown) {
		t.Errorf("commit: %v", err)
	}
	awaitWarning(t, s, "NOSPACE", true)
	if _, err := s.Session(t.Context()); !errors.Is(err, metadata.ErrUnavailable) {
		t.Errorf("a new session: %v", err)
	}
	if err := renew(t, n); err != nil {
		t.Error(err)
	}
	revision := must(t, func() (metadata.Snapshot, error) { return s.List(t.Context(), "/") }).Revision
	administer(t, s, func(ctx context.Context, m *member) error { // as the advice says
		_, _ = pb.NewKVClient(m.conn).Compact(ctx, &pb.CompactionRequest{Revision: int64(revision), Physical: true})
		maintenance := pb.NewMaintenanceClient(m.conn)
		if _, err := maintenance.Defragment(ctx, &pb.DefragmentRequest{}); err != nil {
			return err
		}
		alarms, err := maintenance.Alarm(ctx, &pb.AlarmRequest{})
		for _, a := range alarms.GetAlarms() {
			_, err = maintenance.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: a.Alarm})
		}
		return err
	})
	put(t, s, "/again")
	awaitWarning(t, s, "quota", false)
}

func TestLowerLimitOfEtcdIsExplained(t *testing.T) {
	t.Parallel()
	s := open(t, options(etcdtest.Start(t, "--max-txn-ops", "1")))
	_, err := retry(t, func() (metadata.Revision, error) {
		return s.Commit(t.Context(), metadata.Txn{Deletes: []string{"/a", "/b"}})
	})
	if !errors.Is(err, metadata.ErrTooLarge) || !strings.Contains(err.Error(), "etcd.max_txn_ops") {
		t.Error(err)
	}
}
