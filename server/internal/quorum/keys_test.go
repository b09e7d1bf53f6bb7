package quorum

import (
	"crypto/tls"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
)

func TestHandshakeNeedsTheSecretOnBothSides(t *testing.T) {
	all, err := deriveKeys([][]byte{[]byte("current"), []byte("old"), []byte("guessed")})
	if err != nil {
		t.Fatal(err)
	}
	// An eavesdropper knows the name of the key, and need not verify the other side.
	impostor := func(certificates ...tls.Certificate) *tls.Config {
		return &tls.Config{ServerName: all[0].ServerName, Certificates: certificates, InsecureSkipVerify: true}
	}
	for name, c := range map[string]struct {
		dialer   *tls.Config
		listener keys
		connects bool
	}{
		"current secret":             {all[0], all[:2], true},
		"old secret":                 {all[1], all[:2], true},
		"another secret":             {all[2], all[:2], false},
		"dialer without certificate": {impostor(), all[:2], false},
		"dialer with another key":    {impostor(all[2].Certificates...), all[:2], false},
		"listener with another key":  {all[0], keys{impostor(all[2].Certificates...)}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			var dialing sync.WaitGroup
			dialing.Go(func() {
				_, _ = io.CopyN(io.Discard, near, int64(len(accepted)))
				_, _ = io.Copy(io.Discard, tls.Client(near, c.dialer))
			})
			if _, err := c.listener.accept(t.Context(), far); (err == nil) != c.connects {
				t.Errorf("%s: %v", name, err)
			}
			_ = far.Close()
			dialing.Wait()
		})
	}
}
