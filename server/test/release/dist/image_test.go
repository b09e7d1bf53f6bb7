package dist

import (
	"crypto/x509"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

// container is the unpacked image with its configuration.
type container struct {
	Env, Entrypoint []string

	root string
}

func decode(t *testing.T, text string, into any) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), into); err != nil {
		t.Fatalf("%v:\n%s", err, text)
	}
}

func unpackImage(t *testing.T) *container {
	t.Helper()
	testenv.Root(t)
	archive := built(t, checkout, "*.tar")
	var manifest [1]struct {
		Config string
		Layers [1]string
	}
	decode(t, output(t, "tar", "-xOf", archive, "manifest.json"), &manifest)
	c := &container{root: t.TempDir()}
	decode(t, output(t, "tar", "-xOf", archive, manifest[0].Config), &struct{ Config *container }{c})
	output(t, "sh", "-ec", `tar -xOf "$0" "$1" | tar -C "$2" -xf -; chmod 755 "$2"`, archive, manifest[0].Layers[0], c.root)
	return c
}

func TestImageHasManualAndCACertificates(t *testing.T) {
	c := unpackImage(t)
	checkPages(t, filepath.Join(c.root, docDir))
	checkNotices(t, filepath.Join(c.root, docDir), filepath.Join(c.root, "usr/bin"))
	text, err := os.ReadFile(filepath.Join(c.root, "etc/ssl/certs/ca-certificates.crt"))
	if err != nil || !x509.NewCertPool().AppendCertsFromPEM(text) {
		t.Errorf("no authorities: %v", err)
	}
}
