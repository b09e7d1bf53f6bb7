//go:build linux || darwin

package server

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

func TestPollCertificatesLoadsOnlyCompletePairs(t *testing.T) {
	dir := t.TempDir()
	files := config.TLS{CertFile: filepath.Join(dir, "cert"), KeyFile: filepath.Join(dir, "key"), CAFile: filepath.Join(dir, "ca")}
	link := func(name, target string) {
		if err := errors.Join(os.Symlink(target, name+".next"), os.Rename(name+".next", name)); err != nil {
			t.Fatal(err)
		}
	}
	ca := testcert.NewCA(t)
	first, second := ca.Server(t), ca.Server(t)
	link(files.CertFile, first.CertFile)
	link(files.KeyFile, first.KeyFile)
	link(files.CAFile, first.CertFile)
	var log strings.Builder
	s := New(Options{Config: config.Config{TLS: files}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	var err error
	s.certs, err = loadCertificates(s.cfg, "")
	if err != nil {
		t.Fatal(err)
	}
	expect := func(polls int, want testcert.Cert, logLines int) {
		t.Helper()
		for range polls {
			s.PollCertificates()
		}
		isServed := s.certs.tls.ForClients().Certificates[0].Leaf.Equal(want.Pair.Leaf)
		if !isServed || strings.Count(log.String(), "\n") != logLines {
			t.Fatalf("the right certificate is served: %t; want %d lines:\n%s", isServed, logLines, &log)
		}
	}
	expect(3, first, 0)
	link(files.CertFile, second.CertFile)
	expect(1, first, 0)
	expect(3, first, 1)
	link(files.KeyFile, second.KeyFile)
	expect(4, second, 2)

	authorities := s.certs.tls.ForClients().ClientCAs
	link(files.CAFile, second.CertFile)
	expect(2, second, 3)
	if s.certs.tls.ForClients().ClientCAs.Equal(authorities) {
		t.Error("the earlier authorities are still in use")
	}
}

func TestCheckCertificatesTakesKeysFromVariables(t *testing.T) {
	ca := testcert.NewCA(t)
	own := ca.Server(t)
	key, err := os.ReadFile(own.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	for section, args := range map[string][]string{"tls": nil, "zookeeper": {"--zookeeper=z:1"}, "etcd": {"--etcd=e:1"}} {
		prefix := "TRUNKLINE_" + strings.ToUpper(section)
		for cert, want := range map[string]string{own.CertFile: "<nil>", ca.File: section + ".key is not the unencrypted key"} {
			cfg, _, err := config.Open(args, []string{prefix + "_CERT_FILE=" + cert, prefix + "_KEY=" + string(key)})
			if err == nil {
				_, err = CheckCertificates(cfg)
			}
			if !strings.HasPrefix(fmt.Sprint(err), want) {
				t.Errorf("%s: got %v, want %s", section, err, want)
			}
		}
	}
}
