//go:build linux

package program

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/server/internal/cluster"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

// secretBytesMin is the size of the shortest secret that is accepted.
const secretBytesMin = 16

// readSecrets reads the current secret, and during a change the old one.
func readSecrets(c config.Cluster) (s cluster.Secrets, err error) {
	s.Current, err = readSecret("cluster.secret_file", c.SecretFile)
	if s.Changing = c.OldSecretFile != ""; err == nil && c.OldSecretFile != config.SecretInMetadata {
		s.Old, err = readSecret("cluster.old_secret_file", c.OldSecretFile)
	}
	return s, err
}

// readSecret returns nil without a file: then the brokers use a secret that is in the metadata.
func readSecret(key, path string) ([]byte, error) {
	if path == "" {
		return nil, nil
	}
	secret, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	if secret = bytes.TrimRight(secret, "\r\n"); len(secret) < secretBytesMin {
		return nil, fmt.Errorf("%s %s has %d bytes; write at least %d random ones, the same for all brokers", key, path, len(secret), secretBytesMin)
	}
	return secret, nil
}

// serviceDir has the configuration of an installed service.
const serviceDir = "/etc/trunkline"

// isForAnotherMachine reports whether a file belongs to the service, and the service is not installed. So the
// configuration of a broker can be checked on a workstation, which does not have the secret.
func isForAnotherMachine(path string) bool {
	_, err := os.Stat(serviceDir)
	return filepath.Dir(path) == serviceDir && errors.Is(err, fs.ErrNotExist)
}

// secretWarning names the invisible bytes that an editor may have added to a secret, or returns "". They stay part of the
// secret, because other brokers may have the same file.
func secretWarning(path string, secret []byte) string {
	const mark = "\uFEFF"
	var stray []string
	if bytes.HasPrefix(secret, []byte("\xff\xfe")) || bytes.HasPrefix(secret, []byte("\xfe\xff")) {
		stray = append(stray, "the byte-order mark of UTF-16")
	}
	if utf8.Valid(secret) { // otherwise it is random bytes
		text, marked := strings.CutPrefix(string(secret), mark)
		if marked {
			stray = append(stray, "a byte-order mark (BOM)")
		}
		rest := strings.TrimLeftFunc(text, unicode.IsSpace)
		if n := len(text) - len(rest); n > 0 {
			stray = append(stray, fmt.Sprintf("white space at its start (%.20q)", text[:n]))
		}
		if end := rest[len(strings.TrimRightFunc(rest, unicode.IsSpace)):]; end != "" {
			stray = append(stray, fmt.Sprintf("trailing white space (%.20q)", end))
		}
		if strings.Contains(strings.TrimSpace(rest), "\r\n") {
			stray = append(stray, "CR LF between its lines")
		}
	}
	if stray == nil {
		return ""
	}
	return fmt.Sprintf("cluster.secret_file %s has %s; these bytes are part of the secret, so the files of all brokers must have them, or none",
		path, strings.Join(stray, " and "))
}
