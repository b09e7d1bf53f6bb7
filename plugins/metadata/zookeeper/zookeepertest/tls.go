package zookeepertest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testcert"
)

// StartTLS starts a server that requires a client certificate of the authority, and returns its address for TLS.
func StartTLS(t testing.TB, ca *testcert.CA) string {
	t.Helper()
	Require(t)
	own, store, port := ca.Server(t), filepath.Join(t.TempDir(), "store.pem"), FreePort(t)
	cert, certErr := os.ReadFile(own.CertFile)
	key, keyErr := os.ReadFile(own.KeyFile)
	if err := errors.Join(certErr, keyErr); err != nil {
		t.Fatal(err)
	}
	write(t, store, string(key)+string(cert))
	s := prepare(t, FreePort(t), fmt.Sprintf("secureClientPort=%d\nsecureClientPortAddress=127.0.0.1\n"+
		"serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n"+
		"ssl.keyStore.location=%s\nssl.trustStore.location=%s\nssl.hostnameVerification=false\n", port, store, ca.File))
	t.Cleanup(s.remove)
	s.Restart()
	s.WaitReady()
	return fmt.Sprintf("127.0.0.1:%d", port)
}
