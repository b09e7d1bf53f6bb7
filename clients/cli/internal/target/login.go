package target

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/profile"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// Help is the text of trunkline help login.
const Help = `Every command takes its credentials from the first of these sources: its flags, the server that -s or --context names,
the environment, TRUNKLINE_URL, the selected context, and the login that trunkline login has saved. No flag takes a
secret, because other users of the machine can read flags.

  flag                         environment variable
  --user NAME                  TRUNKLINE_USER            without a password, a terminal asks for it
  --login-password-file FILE   TRUNKLINE_PASSWORD_FILE   or the password itself in TRUNKLINE_PASSWORD
  --token-file FILE            TRUNKLINE_TOKEN_FILE      or the token itself in TRUNKLINE_TOKEN
  --nkey-file FILE             TRUNKLINE_NKEY_FILE       the seed, which begins with SU
  --cert-file FILE             TRUNKLINE_CERT_FILE       a client certificate; identifies you if no secret is given
  --key-file FILE              TRUNKLINE_KEY_FILE        its private key, unless that is in the same file
  --ca-file FILE               TRUNKLINE_CA_FILE         CA certificates to trust instead of the system's
  --tls-first                  TRUNKLINE_TLS_FIRST       for a server that begins with the TLS handshake

A token file is read again for each connection and renewal, except for a pipe or -, which is standard input. Beside a
token of an identity provider, --user chooses among the users that the token matches.

A URL may contain credentials, percent-encoded: USER:PASSWORD@HOST or TOKEN@HOST. With tls://HOST or one of the last
four settings, a server without TLS is rejected. trunkline context add stores the URL and these flags under a name.

Examples:
  trunkline login -s tls://mq.example.com
  trunkline topic ls --user alice
  TRUNKLINE_TOKEN_FILE=token.txt trunkline sub orders -s tls://mq.example.com
  trunkline context add prod tls://mq.example.com --ca-file ca.pem --user alice`

// HasLogin reports whether credentials or a certificate were named.
func (t *Target) HasLogin() bool { return t.origin != "" }

// source is a place that may name a server, a login, or parts of a login.
type source struct {
	name, url string
	registry  profile.Registry
	profile.Login
}

func environment(env func(string) string) (source, error) {
	s := source{name: "the environment", Login: profile.Login{User: env("TRUNKLINE_USER"), Password: env("TRUNKLINE_PASSWORD"), Token: env("TRUNKLINE_TOKEN")}}
	for _, file := range fileFlags(&s.Login) {
		*file.value = env(file.variable)
	}
	var err error
	if s.TLSFirst, err = strconv.ParseBool(cmp.Or(env("TRUNKLINE_TLS_FIRST"), "false")); err != nil {
		return s, errors.New("TRUNKLINE_TLS_FIRST is neither true nor false")
	}
	return s, nil
}

// secrets names the kinds of secrets that the source has, apart from its URL.
func (s *source) secrets() (kinds []string) {
	for _, secret := range [][2]string{
		{"a password", s.Password}, {"a password file", s.PasswordFile}, {"a token", s.Token}, {"a token file", s.TokenFile}, {"an nkey file", s.NKeyFile},
	} {
		if secret[1] != "" {
			kinds = append(kinds, secret[0])
		}
	}
	return kinds
}

func (s *source) hasSecret() bool { return len(s.secrets()) > 0 || trunkline.RedactURL(s.url) != s.url }

func (s *source) hasPassword() bool { return s.Password != "" || s.PasswordFile != "" }

// combine returns the target that some sources describe. Earlier ones have priority.
func combine(prompt Prompt, sources ...source) (*Target, error) {
	t, err := transport(sources)
	if err != nil {
		return nil, err
	}
	return t, t.addCredentials(prompt, sources)
}

// transport returns a target with the server and the TLS settings of some sources.
func transport(sources []source) (*Target, error) {
	t := new(Target)
	tls := &t.tls
	for _, s := range sources {
		t.URL, tls.CAFile, tls.TLSFirst = cmp.Or(t.URL, s.url), cmp.Or(tls.CAFile, s.CAFile), tls.TLSFirst || s.TLSFirst
		if tls.CertFile == "" { // the key of another certificate would not fit
			tls.CertFile, tls.KeyFile = s.CertFile, cmp.Or(tls.KeyFile, s.KeyFile)
		}
	}
	if tls.CAFile != "" {
		t.Options = append(t.Options, trunkline.WithCAFile(tls.CAFile))
	}
	if tls.TLSFirst {
		t.Options = append(t.Options, trunkline.WithTLSFirst())
	}
	if tls.CertFile != "" {
		t.Options, t.origin = append(t.Options, trunkline.WithCertificate(tls.CertFile, cmp.Or(tls.KeyFile, tls.CertFile))), "the certificate "+tls.CertFile
	} else if tls.KeyFile != "" {
		return nil, errors.New("a key file is named without its certificate; add --cert-file")
	}
	return t, nil
}

// addCredentials adds the credentials of the first source that has any, and none if an earlier one has a certificate. A
// user and a password or token may come from different sources, unless these name different users.
func (t *Target) addCredentials(prompt Prompt, sources []source) error {
	first := slices.IndexFunc(sources, func(s source) bool { return s.User != "" || s.hasSecret() })
	if first < 0 || slices.ContainsFunc(sources[:first], func(s source) bool { return s.CertFile != "" }) {
		return nil
	}
	s := sources[first]
	for _, later := range sources[first+1:] {
		switch {
		case s.User == "" && s.hasPassword(), s.User == "" && s.hasToken() && later.url == "" && len(later.secrets()) == 0:
			s.User = later.User
		case s.User != "" && len(s.secrets()) == 0 && cmp.Or(later.User, s.User) == s.User:
			s.Password, s.PasswordFile = later.Password, later.PasswordFile
			if !s.hasPassword() && later.hasProviderToken() {
				s.Token, s.TokenFile = later.Token, later.TokenFile
			}
		}
	}
	t.origin = "the login from " + s.name
	if s.User == "" && len(s.secrets()) == 0 { // the client reads it from the URL
		return nil
	}
	t.hasProviderToken = s.hasProviderToken()
	option, err := s.credentials(prompt)
	t.Options = append(t.Options, option, trunkline.WithTokenUser(s.User))
	return err
}

var errSecretAsUser = errors.New("a token or seed was given instead of a user; save it in a file, and use --token-file or --nkey-file")

// credentials returns the option for a source that has a user or a secret.
func (s *source) credentials(prompt Prompt) (trunkline.Option, error) {
	var err error
	switch kinds := s.secrets(); {
	case len(kinds) == 0 && looksSecret.MatchString(s.User):
		return nil, errSecretAsUser
	case len(kinds) > 1:
		return nil, fmt.Errorf("%s has both %s and %s; leave one of them out", s.name, kinds[0], kinds[1])
	case s.NKeyFile != "":
		seed, err := readText(s.NKeyFile)
		return trunkline.WithNKey(seed), err
	case s.TokenFile != "":
		return tokenFileOption(s.TokenFile)
	case s.Token != "":
		return trunkline.WithToken(s.Token), nil
	case s.User == "":
		return nil, fmt.Errorf("%s has a password but no user; add --user NAME or TRUNKLINE_USER", s.name)
	case s.PasswordFile != "":
		s.Password, err = ReadSecretFile(s.PasswordFile)
	case s.Password == "" && prompt != nil:
		s.Password, _, err = prompt("Password of " + s.User + ": ")
	}
	if s.Password == "" && err == nil {
		err = fmt.Errorf("user %s has no password here; name its file with --login-password-file, or set TRUNKLINE_PASSWORD", s.User)
	}
	return trunkline.WithPassword(s.User, s.Password), err
}

// ToSave returns the login of the flags for a new context, after a check of its files. Their paths become absolute. If a
// password or token file is "-", the secret itself is read from in. So is a password that prompt returns.
func (f *Flags) ToSave(url string, in io.Reader, prompt Prompt) (l profile.Login, err error) {
	switch l = f.Login; {
	case l.PasswordFile == "-":
		l.PasswordFile = ""
		l.Password, err = ReadSecret("standard input", in)
	case l.TokenFile == "-":
		l.TokenFile = ""
		l.Token, err = ReadSecret("standard input", in)
	case l.User != "" && !looksSecret.MatchString(l.User) && len((&source{Login: l}).secrets()) == 0:
		l.Password, _, err = prompt("Password to store for " + l.User + ", or none to be asked each time: ")
	}
	if err == nil {
		err = makeAbsolute(&l)
	}
	if err != nil {
		return l, err
	}
	later := func(string) (string, bool, error) { return "asked for later", true, nil }
	t, err := combine(later, source{name: "the command line", url: url, Login: l})
	if err == nil {
		_, err = t.Addresses()
	}
	return l, err
}

func makeAbsolute(l *profile.Login) (err error) {
	for _, file := range fileFlags(l) {
		if *file.value != "" && err == nil {
			*file.value, err = filepath.Abs(*file.value)
		}
	}
	return err
}
