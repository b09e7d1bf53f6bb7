package target

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// secretBytesMax limits a file with a secret. It has room for the longest token in UTF-16, with line ends.
const secretBytesMax = 2*trunkline.TokenBytesMax + 64

// ReadSecretFile returns the password or token in a file.
func ReadSecretFile(path string) (string, error) {
	text, err := readText(path)
	if err != nil {
		return "", err
	}
	return oneLine(path, text)
}

// ReadSecret returns the password or token that is all of an input. The name is for errors.
func ReadSecret(name string, in io.Reader) (string, error) {
	text, err := decode(name, in)
	if err != nil {
		return "", err
	}
	return oneLine(name, text)
}

// oneLine removes the line ends after a secret. Blanks are part of it.
func oneLine(name, text string) (string, error) {
	switch text = strings.TrimRight(text, "\r\n"); {
	case text == "":
		return "", fmt.Errorf("%s is empty; it must have the secret on one line", name)
	case strings.ContainsAny(text, "\r\n"):
		return "", fmt.Errorf("%s has several lines; it must have only the secret", name)
	}
	return text, nil
}

// looksSecret matches the server's tokens, JWTs and the seeds of nkeys.
var looksSecret = regexp.MustCompile(`^(tl_|SU)[A-Z2-7]{50,}$|\beyJ[\w-]{8,}\.[\w-]{8,}`)

func readText(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil && looksSecret.MatchString(path) {
		return "", errors.New("a token or seed was given instead of a file name; save it in a file, and name that file")
	} else if err != nil {
		return "", err
	}
	defer f.Close()
	return decode(path, f)
}

// decode returns text in UTF-8 without a byte order mark. It also accepts UTF-16, which Windows PowerShell writes.
func decode(name string, in io.Reader) (string, error) {
	data, err := io.ReadAll(io.LimitReader(in, secretBytesMax+1))
	if err != nil {
		return "", fmt.Errorf("read %s: %w", name, err)
	}
	if len(data) > secretBytesMax {
		return "", fmt.Errorf("%s is too long for a secret; name another file", name)
	}
	data, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	if err != nil || !utf8.Valid(data) || bytes.IndexByte(data, 0) >= 0 {
		return "", fmt.Errorf("%s is not text; save it as UTF-8", name)
	}
	return string(data), nil
}
