package zookeeper

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
)

func testChrootBelowAClosedParent(t *testing.T, opt Options) {
	parent := opt.Chroot
	admin := open(t, opt)
	mustCommit(t, admin, put("/k", "v"))
	behindItsBack(t, admin, func(c *zk.Conn) error {
		_, err := c.Create(parent+"/prepared", nil, zk.FlagPersistent, zk.WorldACL(zk.PermAll))
		if err == nil {
			_, err = c.SetACL(parent, zk.WorldACL(zk.PermRead), -1)
		}
		return err
	})
	opt.Chroot = parent + "/prepared/below"
	mustCommit(t, open(t, opt), put("/k", "v"))
	opt.Chroot = parent + "/missing"
	if _, err := open(t, opt).Get(t.Context(), "/k"); !errors.Is(err, ErrDenied) || !strings.Contains(err.Error(), "create "+opt.Chroot) {
		t.Error(err)
	}
}

func testDigestProtectsEarlierNodes(t *testing.T, opt Options) {
	before := open(t, opt)
	mustCommit(t, before, put("/k", "v"))
	opt.Digest = "broker:secret"
	s := open(t, opt)
	wantKey(t, s, "/k", "v", 1)
	zookeepertest.Eventually(t, "the nodes are protected", func() bool {
		open, err := s.isOpen(t.Context(), s.layout.format())
		return err == nil && !open
	})
	for _, path := range []string{s.layout.key("/k"), s.layout.change(place{0, 0}), s.layout.live(), opt.Chroot} {
		if _, err := before.readNode(t.Context(), path); !errors.Is(err, ErrDenied) {
			t.Errorf("%s without the digest: %v", path, err)
		}
	}
}

func testDescribeHasTheGrantedSession(t *testing.T, opt Options) {
	opt.Session = time.Hour
	s := open(t, opt)
	mustCommit(t, s, put("/k", "v"))
	if d, err := s.Describe(t.Context()); err != nil || d.SessionTimeout <= 0 || d.SessionTimeout >= opt.Session {
		t.Errorf("%+v, %v", d, err)
	}
}

func TestLeaderWithoutAMajorityRenewsNoSession(t *testing.T) {
	all := zookeepertest.StartEnsemble(t)
	leader := zookeepertest.Leader(t, all)
	opt := options(leader.Address)
	opt.Session = 4 * time.Second
	session, err := open(t, opt).Session(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := session.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, s := range all {
		if s != leader {
			s.Pause()
			defer s.Resume()
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	if until, err := session.Renew(ctx); err == nil {
		t.Errorf("the session lasts until %v", until)
	}
}

func TestResolvedNamesSurviveSlowOrFailedDNS(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	answer := make(chan error)
	n := newNames()
	defer n.close()
	n.lookup = func(ctx context.Context, _ string) ([]string, error) {
		select {
		case err := <-answer:
			return []string{"127.0.0.1"}, err
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if _, err := n.dial("tcp", "zk.test:"+port, time.Millisecond); err == nil || !strings.Contains(err.Error(), "name server") {
		t.Fatal(err)
	}
	answer <- nil // to the lookup of the first dial
	for range 2 {
		conn, err := n.dial("tcp", "zk.test:"+port, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.Close()
		select {
		case answer <- errors.New("no answer"):
		default: // the dial has used the result of the first lookup
		}
	}
}
