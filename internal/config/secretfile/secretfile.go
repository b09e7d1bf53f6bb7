// Package secretfile reads the passwords and tokens that a server's configuration names by their files.
package secretfile

import (
	"fmt"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
)

// LineBytesMax is the limit for a secret that has none of its own.
const LineBytesMax = 16 << 10

// Read returns the first line of a file, without the line end. Blanks are part of it. The file is in UTF-8, unless a
// byte-order mark says UTF-16. An error names the key of the configuration, and never repeats the content.
func Read(key, path string, bytesMax int) (string, error) {
	text, err := smallfile.Read(path)
	if err == nil {
		text, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), text)
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w", key, err)
	}
	first, _, _ := strings.Cut(string(text), "\n")
	first = strings.TrimSuffix(first, "\r")
	if first == "" || len(first) > bytesMax || strings.ContainsRune(first, 0) {
		return "", fmt.Errorf("%s %s must have a secret of 1 to %d bytes in its first line, in UTF-8", key, path, bytesMax)
	}
	return first, nil
}
