package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestSessionHasTwoNames(t *testing.T) {
	for _, tc := range []struct {
		name, file, variable string
		want                 time.Duration
	}{
		{"the new name", "cluster: {session: 3s}", "", 3 * time.Second},
		{"the released name", "zookeeper: {session: 3s}", "", 3 * time.Second},
		{"a released full file with the new name", "zookeeper: {session: 6s}\ncluster: {session: 3s}", "", 3 * time.Second},
		{"a full file with the released name", "zookeeper: {session: 3s}\ncluster: {session: 6s}", "", 3 * time.Second},
		{"the released variable", "cluster: {session: 3s}", "TRUNKLINE_ZOOKEEPER_SESSION=6s", 6 * time.Second},
		{"the new variable", "zookeeper: {session: 3s}", "TRUNKLINE_CLUSTER_SESSION=9s", 9 * time.Second},
	} {
		c, err := load(t, tc.file, []string{"--etcd", "e:1"}, []string{tc.variable})
		if err != nil || c.Cluster.Session != tc.want || len(c.Warnings) > 0 {
			t.Errorf("%s: %s, %v, %v", tc.name, c.Cluster.Session, c.Warnings, err)
		}
	}
}

func TestShowHasBothSessionsAndNoPassword(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trunkline.yaml")
	if err := os.WriteFile(path, []byte("zookeeper: {session: 3s}\netcd: {servers: [e:1], user: me, password: 314159}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	text, err := Show([]string{"-c", path}, nil, true)
	if err != nil || strings.Count(text, "  session: 3s") != 2 || strings.Contains(text, "password: 314159") ||
		!strings.Contains(text, "metadata: etcd  # etcd.servers") {
		t.Errorf("%v:\n%s", err, text)
	}
}

func TestEtcdKeysAreRead(t *testing.T) {
	c, err := load(t, "etcd: {prefix: /p, compact_after: off, max_txn_ops: 500, ca_file: ca.pem}", []string{"--etcd", "a:1,b:2"}, nil)
	if e := c.Etcd; err != nil || c.Metadata != MetadataEtcd || len(e.Servers) != 2 ||
		e.Prefix != "/p" || e.CompactAfter != 0 || e.OperationsMax != 500 || !filepath.IsAbs(e.CAFile) {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestNumericEtcdPasswordIsKeptVerbatim(t *testing.T) {
	c, err := load(t, "etcd: {servers: h:1, user: 007, password: 0123456}\n", nil, nil)
	if err != nil || c.Etcd.User != "007" || c.Etcd.Password != "0123456" || len(c.Warnings) > 0 {
		t.Errorf("%+v, %v", c, err)
	}
}
