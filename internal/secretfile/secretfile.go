// Package secretfile reads the passwords and tokens that a server's configuration names by their files.
package secretfile

import (
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/smallfile"
)

// LineBytesMax is the limit for a secret that has none of its own.
const LineBytesMax = 16 << 10

// Read returns the first line of a file, without a byte-order mark and the line end. Blanks are part of it. An error
// names the key of the configuration, and never repeats the content.
func Read(key, path string, bytesMax int) (string, error) {
	text, err := smallfile.Read(path)
	if err != nil {
		return "", fmt.Errorf("%s: %w", key, err)
	}
	first, _, _ := strings.Cut(strings.TrimPrefix(string(text), "\ufeff"), "\n")
	first = strings.TrimSuffix(first, "\r")
	if first == "" || len(first) > bytesMax || strings.ContainsRune(first, 0) {
		return "", fmt.Errorf("%s %s must have a secret of 1 to %d bytes in its first line, in UTF-8", key, path, bytesMax)
	}
	return first, nil
}
