package bridge

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// IsFileContent reports whether a text that should name a file looks like a seed, a JWT, or a key in PEM or base64.
func IsFileContent(text string) bool {
	return regexp.MustCompile(`\n.|---\s*BEGIN|^\W*S[A-Z0-9]{40}|S[UAO][A-Z2-7]{56}|eyJ[\w-]{16,}\.|^(LS0t|MI)[\w+/]{60}`).MatchString(text)
}

// CheckFiles returns an error if a key has the content of a file instead of its name. An error from opening the file
// would repeat that secret. It is no part of Check, because the server starts without a bridge's files.
func (c *Config) CheckFiles() error {
	files := [][2]string{{"nkey", c.NKey}, {"creds", c.Creds}, {"password_file", c.PasswordFile}, {"token_file", c.TokenFile}}
	if t := c.TLS; t != nil {
		files = append(files, [][2]string{{"tls.ca", t.CA}, {"tls.cert", t.Cert}, {"tls.key", t.Key}}...)
	}
	for _, f := range files {
		if IsFileContent(f[1]) {
			return fmt.Errorf("%s has the content of a file; store it in a file, and write the name of that", f[0])
		}
	}
	return nil
}

// checkSources refuses a secret that is given both as a text and as a file.
func (c *Config) checkSources() error {
	t := cmp.Or(c.TLS, &TLS{})
	for _, s := range []struct{ keys, text, file string }{
		{"password and password_file", c.Password, c.PasswordFile},
		{"token and token_file", c.Token, c.TokenFile},
		{"server and server_file", c.Server, c.ServerFile},
		{"nkey_text and nkey", c.NKeyText, c.NKey},
		{"creds_text and creds", c.CredsText, c.Creds},
		{"tls: key_text and key", t.KeyText, t.Key},
	} {
		if s.text != "" && s.file != "" {
			return fmt.Errorf("%s are mutually exclusive; keep one of them", s.keys)
		}
	}
	if strings.Contains(c.ServerFile, "://") { // the error from opening it would repeat the login
		return errors.New("server_file is a URL; write it as server, or name a file that contains it")
	}
	return nil
}
