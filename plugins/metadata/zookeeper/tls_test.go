package zookeeper

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
)

func TestTLSChecksBothSides(t *testing.T) {
	t.Parallel()
	ca := testcert.NewCA(t)
	own := ca.Client(t, "broker")
	good := options(zookeepertest.StartTLS(t, ca))
	good.Session, good.CAFile, good.CertFile, good.KeyFile = 20*time.Second, ca.File, own.CertFile, own.KeyFile
	foreign, anonymous, unreadable := good, good, good
	foreign.CAFile, anonymous.CertFile, unreadable.CAFile = testcert.NewCA(t).File, "", os.DevNull
	for want, opt := range map[string]Options{metadata.ErrNotFound.Error(): good, "unknown authority": foreign, "zookeeper.cert_file": anonymous} {
		awaitError(t, opt, want)
	}
	if _, err := Open(unreadable); !errors.Is(err, ErrOptions) {
		t.Errorf("a file without certificates: %v", err)
	}
}

func TestRefusalAfterTheHandshakeIsNamed(t *testing.T) {
	t.Parallel()
	ca := testcert.NewCA(t)
	l, err := tls.Listen("tcp", "127.0.0.1:0",
		&tls.Config{Certificates: []tls.Certificate{ca.Server(t).Pair}, ClientAuth: tls.RequireAnyClientCert, MinVersion: tls.VersionTLS13})
	if err != nil {
		t.Fatal(err)
	}
	var server sync.WaitGroup
	defer server.Wait()
	defer func() { _ = l.Close() }()
	server.Go(func() {
		for nc, err := l.Accept(); err == nil; nc, err = l.Accept() {
			_ = nc.(*tls.Conn).Handshake()                       // it fails
			_, _ = io.Copy(io.Discard, nc.(*tls.Conn).NetConn()) // a reset could discard the alert
			_ = nc.Close()
		}
	})
	opt := options(l.Addr().String())
	opt.Session, opt.CAFile = 20*time.Second, ca.File
	awaitError(t, opt, "certificate required")
}

// awaitError waits until reading a missing key fails with a text.
func awaitError(t *testing.T, opt Options, want string) {
	t.Helper()
	s := open(t, opt)
	zookeepertest.Eventually(t, want, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := s.Get(ctx, "/k")
		return strings.Contains(err.Error(), want)
	})
}
