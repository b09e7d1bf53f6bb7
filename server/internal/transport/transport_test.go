package transport

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testcert"
)

func TestWriteWaitsForASlowReaderButNotForAStalledOne(t *testing.T) {
	ca := testcert.NewCA(t)
	server, client, now := &tls.Config{Certificates: []tls.Certificate{ca.Server(t).Pair}, SessionTicketsDisabled: true}, ca.Config(), time.Now()
	client.Time = func() time.Time { return now }
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		c, slow := NewConn(near), &slowConn{Conn: far}
		var reader sync.WaitGroup
		defer reader.Wait()
		defer func() { _ = c.Close() }()
		const size = 50_000
		reader.Go(func() {
			in := tls.Client(slow, client)
			err := in.Handshake()
			if slow.pause = 900 * time.Millisecond; err == nil {
				_, err = io.ReadFull(in, make([]byte, size))
			}
			if err != nil {
				t.Error(err)
			}
		})
		if begins, err := c.BeginsTLS(); !begins {
			t.Fatal(err)
		}
		if err := c.Accept(server); err != nil {
			t.Fatal(err)
		}
		if _, err := c.SyscallConn(); err == nil {
			t.Error("the socket can be written without encryption")
		}
		_ = c.SetWriteDeadline(time.Now().Add(time.Second))
		if _, err := c.Write(make([]byte, size)); err != nil {
			t.Fatalf("slow reader: %v", err)
		}
		if _, err := c.Write(make([]byte, size)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("stalled reader: %v", err)
		}
	})
}

// slowConn reads a few bytes after each pause.
type slowConn struct {
	net.Conn
	pause time.Duration
}

func (c *slowConn) Read(p []byte) (int, error) {
	<-time.After(c.pause)
	return c.Conn.Read(p[:min(len(p), 500)])
}

func TestReloadRefusesBadFiles(t *testing.T) {
	ca := testcert.NewCA(t)
	good, foreign := ca.Server(t), testcert.NewCA(t).Server(t)
	expired := ca.Issue(t, testcert.Options{NotAfter: time.Now().Add(-time.Hour)})
	held, err := New(Options{}, Files{Cert: good.CertFile, Key: good.KeyFile, BrokerCA: ca.File, Host: "localhost"})
	if err != nil {
		t.Fatal(err)
	}
	before := held.ForClients()
	for want, f := range map[string]Files{
		"tls.cert_file: open":                  {Cert: good.CertFile + "x", Key: good.KeyFile},
		"tls.key_file: open":                   {Cert: good.CertFile, Key: good.KeyFile + "x"},
		"has no certificate in the PEM format": {Cert: good.KeyFile, Key: good.KeyFile},
		"is not the unencrypted key":           {Cert: good.CertFile, Key: foreign.KeyFile},
		"tls.ca_file " + os.DevNull:            {Cert: good.CertFile, Key: good.KeyFile, ClientCA: os.DevNull},
		"cluster.ca_file " + os.DevNull:        {Cert: good.CertFile, Key: good.KeyFile, BrokerCA: os.DevNull},
		"is valid only from":                   {Cert: expired.CertFile, Key: expired.KeyFile},
		"not other.example":                    {Cert: good.CertFile, Key: good.KeyFile, ClientCA: ca.File, Host: "other.example"},
		"unknown authority":                    {Cert: foreign.CertFile, Key: foreign.KeyFile, ClientCA: ca.File, Host: "localhost"},
	} {
		if err := held.Reload(f); err == nil || !strings.Contains(err.Error(), want) || held.ForClients() != before {
			t.Errorf("want %q and the earlier certificate, got %v", want, err)
		}
	}
}
