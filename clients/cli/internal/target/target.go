// Package target decides which server a command uses and how it logs in there, from the flags, the environment and the
// contexts. It never connects.
package target

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/profile"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/savedlogin"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Flags are the flags that name a server and a login.
type Flags struct {
	Server, Context string
	Data            string // a broker's data directory; only some commands have this flag
	Login           profile.Login
}

// textFlag is a flag of the login, with the variable that replaces it.
type textFlag struct {
	name, variable, help string
	value                *string
}

// fileFlags returns the flags of l that name files. The flag for the password has a long name, because --password-file
// is the new password of trunkline user.
func fileFlags(l *profile.Login) []textFlag {
	return []textFlag{
		{"login-password-file", "TRUNKLINE_PASSWORD_FILE", "read the password of --user from `FILE`", &l.PasswordFile},
		{"token-file", "TRUNKLINE_TOKEN_FILE", "authenticate with the token in `FILE`", &l.TokenFile},
		{"nkey-file", "TRUNKLINE_NKEY_FILE", "authenticate with the nkey seed in `FILE`", &l.NKeyFile},
		{"ca-file", "TRUNKLINE_CA_FILE", "use TLS, and trust the CA certificates in `FILE`", &l.CAFile},
		{"cert-file", "TRUNKLINE_CERT_FILE", "use TLS with the client certificate in `FILE`", &l.CertFile},
		{"key-file", "TRUNKLINE_KEY_FILE", "read the private key of --cert-file from `FILE`", &l.KeyFile},
	}
}

// Declare adds the flags to a command and its subcommands, except for Data.
func (f *Flags) Declare(cmd *cobra.Command) {
	flags := cmd.PersistentFlags()
	flags.StringVarP(&f.Server, "server", "s", "", "server's `URL`, HOST[:PORT]; default $TRUNKLINE_URL, the selected context, or 127.0.0.1:8765")
	flags.StringVar(&f.Context, "context", "", "use the server of the context `NAME`; default $TRUNKLINE_CONTEXT")
	flags.StringVar(&f.Login.User, "user", "", "authenticate as `NAME` with a password, or choose the user of a token; see trunkline help login")
	flags.BoolVar(&f.Login.TLSFirst, "tls-first", false, "use TLS, with the handshake before the server's greeting")
	for _, file := range fileFlags(&f.Login) {
		flags.StringVar(file.value, file.name, "", file.help)
	}
	_ = cmd.RegisterFlagCompletionFunc("user", cobra.NoFileCompletions) // fails only for a flag that does not exist
}

// Text returns the flags as they are typed after a command, with a blank before them and without secrets.
func (f *Flags) Text() (text string) {
	all := []textFlag{{name: "context", value: &f.Context}, {name: "user", value: &f.Login.User}}
	if f.Server != "" {
		text = " -s " + errcode.Quote(trunkline.RedactURL(f.Server))
	}
	for _, flag := range append(all, fileFlags(&f.Login)...) {
		if *flag.value != "" {
			text += " --" + flag.name + " " + errcode.Quote(*flag.value)
		}
	}
	if f.Login.TLSFirst {
		text += " --tls-first"
	}
	return text
}

// Target is a server and the way to log in there.
type Target struct {
	URL     string // may have a secret; empty: the client's default
	Options []trunkline.Option

	origin string           // where the credentials come from, for messages; empty without any
	tls    profile.Login    // only the TLS settings
	saved  *savedlogin.File // nil unless the credentials come from trunkline login

	hasProviderToken bool
}

// Prompt asks for a password on the terminal. ok is false if there is none.
type Prompt func(question string) (password string, ok bool, err error)

// Resolve returns the target of a command. prompt may be nil.
func (f *Flags) Resolve(env func(string) string, prompt Prompt) (*Target, error) {
	switch {
	case f.Data != "" && (f.Server != "" || f.Context != ""):
		return nil, errors.New("--data names the server by its data directory; leave out -s and --context")
	case f.Data != "":
		url, err := LocalURL(f.Data)
		return &Target{URL: url}, err
	}
	sources, err := f.sources(env)
	if err != nil {
		return nil, err
	}
	return combineWithSaved(env, prompt, sources...)
}

// sources returns the sources of a command's server and login, in the order of their priority.
func (f *Flags) sources(env func(string) string) ([]source, error) {
	switch {
	case f.Server != "" && f.Context != "":
		return nil, errors.New("-s and --context both name a server; leave one of them out")
	case strings.Contains(f.Server, "=") && !strings.Contains(f.Server, "@"):
		return nil, fmt.Errorf("-s %s names no server; a topic's settings are given with --set, as in --set %[1]s", f.Server)
	}
	flags := source{name: "the command line", Login: f.Login}
	variables, err := environment(env)
	if err != nil {
		return nil, err
	}
	switch {
	case f.Server != "":
		return []source{flags, {name: "the URL", url: f.Server}, variables}, nil
	case f.Context != "":
		saved, err := savedContext(env, f.Context)
		if err != nil {
			return nil, err
		}
		return []source{flags, saved, variables}, nil
	case env("TRUNKLINE_URL") != "":
		return []source{flags, variables, {name: "TRUNKLINE_URL", url: env("TRUNKLINE_URL")}}, nil
	}
	saved, err := savedContext(env, env("TRUNKLINE_CONTEXT"))
	if err != nil {
		return nil, err
	}
	return []source{flags, variables, saved}, nil
}

// SavedRegistry returns the schema registry of the context that Resolve uses. It is empty if a URL names the server.
func (f *Flags) SavedRegistry(env func(string) string) (profile.Registry, error) {
	if f.Context == "" && (f.Server != "" || env("TRUNKLINE_URL") != "") {
		return profile.Registry{}, nil
	}
	saved, err := savedContext(env, cmp.Or(f.Context, env("TRUNKLINE_CONTEXT")))
	return saved.registry, err
}

// Second returns the target of a command's second server, which a URL or a context names. It never gets the login from the
// first server's URL or context. A URL has the flags and the environment as defaults.
func (f *Flags) Second(url, context string, env func(string) string, prompt Prompt) (*Target, error) {
	if context != "" {
		saved, err := savedContext(env, context)
		if err != nil {
			return nil, err
		}
		return combineWithSaved(env, prompt, saved)
	}
	variables, err := environment(env)
	if err != nil {
		return nil, err
	}
	return combineWithSaved(env, prompt, source{name: "the URL", url: url}, source{name: "the command line", Login: f.Login}, variables)
}

// savedContext returns a context, or without a name the selected one, which may be empty.
func savedContext(env func(string) string, name string) (source, error) {
	store, err := profile.Open(env)
	if name == "" {
		if err != nil { // without a configuration directory no context is selected
			return source{}, nil
		}
		if name, err = store.Selected(); name == "" {
			return source{}, err
		}
	}
	if err != nil {
		return source{}, err
	}
	c, err := store.Get(name)
	return source{name: "the context " + name, url: c.URL, Login: c.Login, registry: c.Registry}, err
}

// LocalURL returns the address of the local socket of the broker that has a data directory.
func LocalURL(dir string) (string, error) {
	path, err := smallfile.Read(filepath.Join(dir, "local-socket"))
	switch {
	case errors.Is(err, fs.ErrPermission):
		return "", fmt.Errorf("%w; run this command as the server's user, or as root", err)
	case err != nil:
		return "", fmt.Errorf("no server runs on the data directory %s (%w); start it, or name the directory in its ready line",
			dir, cmp.Or(errors.Unwrap(err), err))
	}
	socket, original, _ := strings.Cut(strings.TrimSuffix(string(path), "\n"), "\n")
	here, _ := os.Stat(dir) // its file was read
	if there, err := os.Stat(original); err != nil || !os.SameFile(here, there) {
		return "", fmt.Errorf("no server runs on the data directory %s, which is a copy of %s; start one, or name that directory", dir, original)
	}
	return "unix:" + socket, nil
}
