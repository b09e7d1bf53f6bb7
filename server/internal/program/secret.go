//go:build linux || darwin

package program

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

// serviceDir has the configuration of an installed service.
const serviceDir = "/etc/trunkline"

// isForAnotherMachine reports whether a file belongs to the service, and the service is not installed. So the
// configuration of a broker can be checked on a workstation, which does not have the secret.
func isForAnotherMachine(path string) bool {
	_, err := os.Stat(serviceDir)
	return filepath.Dir(path) == serviceDir && errors.Is(err, fs.ErrNotExist)
}

// secretWarning returns a warning about a probable mistake in a cluster secret, or "". Invisible characters stay part of
// the secret, because other brokers may have the same file.
func secretWarning(source string, secret []byte) string {
	text := string(secret)
	isInvisible := func(c rune) bool { return unicode.IsSpace(c) || !unicode.IsGraphic(c) }
	switch {
	case !utf8.Valid(secret): // random bytes
		return ""
	case config.NamesVariable(text):
		return source + " seems to name a variable, which is not replaced; write the secret itself"
	case strings.TrimFunc(text, isInvisible) != text, strings.Contains(text, "\r\n"):
		return source + " has invisible characters, such as spaces or a byte order mark; they are part of the secret, so all brokers must have them, or none"
	}
	return ""
}
