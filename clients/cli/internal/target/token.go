package target

import (
	"context"
	"os"
	"strings"
	"sync"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// streamedTokens has a func() (string, error) for each path that can be read only once. It is global as the streams are,
// because a command may resolve several targets.
var streamedTokens sync.Map

// isStream reports whether a path names standard input, a pipe or another open file descriptor.
func isStream(path string) bool {
	info, err := os.Stat(path)
	return path == "-" || path == "/dev/stdin" || strings.HasPrefix(path, "/dev/fd/") || err == nil && !info.Mode().IsRegular()
}

// readTokenFile returns the present token in a file, or the only token of a stream.
func readTokenFile(path string) (string, error) {
	read := func() (string, error) {
		if path == "-" {
			return ReadSecret("standard input", os.Stdin)
		}
		return ReadSecretFile(path)
	}
	if isStream(path) {
		once, _ := streamedTokens.LoadOrStore(path, sync.OnceValues(read))
		read = once.(func() (string, error))
	}
	token, err := read()
	return strings.TrimSpace(token), err
}

// tokenFileOption reads the file at once, so that a wrong path is an error of the command line.
func tokenFileOption(path string) (trunkline.Option, error) {
	token, err := readTokenFile(path)
	if err != nil || isStream(path) || len(token) > trunkline.TokenBytesMax { // WithToken names the limit
		return trunkline.WithToken(token), err
	}
	return trunkline.WithTokenFunc(func(context.Context) (string, error) { return readTokenFile(path) }), nil
}

func (s *source) hasToken() bool { return s.Token != "" || s.TokenFile != "" }

// hasProviderToken reports whether the source has a token for which a user can be chosen.
func (s *source) hasProviderToken() bool {
	token := s.Token
	if s.TokenFile != "" {
		token, _ = readTokenFile(s.TokenFile) // a file that cannot be read must not prevent a login with a password
	}
	return token != "" && !trunkline.IsServerToken(token)
}
