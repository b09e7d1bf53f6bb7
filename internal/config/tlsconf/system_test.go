package tlsconf

import (
	"crypto/x509"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testcert"
)

func TestNamedCAFileReplacesTheSystemsVerifier(t *testing.T) {
	ca := testcert.NewCA(t)
	_, _ = x509.SystemCertPool() // afterwards, Go ignores the variable, as it does on macOS
	t.Setenv("SSL_CERT_FILE", ca.File)
	t.Setenv("GODEBUG", "")
	trustNamedFiles()
	_, all, err := readCertificates("ca_file", ca.File, true)
	if err == nil {
		_, err = all[0].Verify(x509.VerifyOptions{})
	}
	if err != nil {
		t.Error(err)
	}
}
