//go:build linux || darwin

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

// secretWarning names the invisible bytes that an editor may have added to a secret, or returns "". They stay part of the
// secret, because other brokers may have the same file.
func secretWarning(source string, secret []byte) string {
	if utf8.Valid(secret) && config.NamesVariable(string(secret)) {
		return fmt.Sprintf("%s seems to name a variable, which is not replaced; write the secret itself", source)
	}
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
	return fmt.Sprintf("%s has %s; these bytes are part of the secret, so the files of all brokers must have them, or none",
		source, strings.Join(stray, " and "))
}
