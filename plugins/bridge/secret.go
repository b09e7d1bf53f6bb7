package bridge

import (
	"fmt"
	"regexp"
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
