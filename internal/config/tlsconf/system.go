package tlsconf

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"runtime"

	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
)

// macRoots is the file in which macOS has the public CA certificates.
const macRoots = "/etc/ssl/cert.pem"

// FollowVariables makes SSL_CERT_FILE and SSL_CERT_DIR work on macOS, where Go ignores them. A program calls it once, at
// its start.
func FollowVariables() {
	if runtime.GOOS == "darwin" {
		trustNamedFiles()
	}
}

// trustNamedFiles replaces the system's verifier if the variables name any certificate.
func trustNamedFiles() {
	roots := x509.NewCertPool()
	add := func(path string) bool {
		text, _ := smallfile.Read(path) // as on Linux, an unreadable file adds nothing
		return roots.AppendCertsFromPEM(text)
	}
	hasAny := add(os.Getenv("SSL_CERT_FILE"))
	for _, dir := range filepath.SplitList(os.Getenv("SSL_CERT_DIR")) {
		entries, _ := os.ReadDir(dir) // an unreadable directory adds nothing
		for _, e := range entries {
			hasAny = add(filepath.Join(dir, e.Name())) || hasAny
		}
	}
	if hasAny {
		add(macRoots)
		_ = os.Setenv("GODEBUG", os.Getenv("GODEBUG")+",x509usefallbackroots=1") // the name is valid
		x509.SetFallbackRoots(roots)
	}
}
