package shell

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/profile"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/internal/payload/schema"
)

// NameRegistry is the advice for a command that lacks a schema registry.
const NameRegistry = "add --schema-registry URL, or use a context that has one"

// registryOption is a flag for the schema registry, and an environment variable with the corresponding name.
type registryOption struct {
	flag, help string
	value      *string
}

func registryOptions(r *profile.Registry) []registryOption {
	return []registryOption{
		{"schema-registry", "the schema registry's `URL`; default $TRUNKLINE_SCHEMA_REGISTRY, or the context's registry", &r.URL},
		{"schema-registry-user", "log in to the registry as `NAME`", &r.User},
		{"schema-registry-password-file", "read the registry's password from `FILE`; default $TRUNKLINE_SCHEMA_REGISTRY_PASSWORD", &r.PasswordFile},
		{"schema-registry-token-file", "log in to the registry with the bearer token in `FILE`", &r.TokenFile},
		{"schema-registry-ca-file", "verify the registry with the CA certificates in `FILE`", &r.CAFile},
		{"schema-registry-cert-file", "present the client certificate in `FILE` to the registry", &r.CertFile},
		{"schema-registry-key-file", "read the private key of that certificate from `FILE`", &r.KeyFile},
	}
}

// DeclareRegistry adds the flags for the schema registry to a command.
func (sh *Shell) DeclareRegistry(cmd *cobra.Command) {
	for _, o := range registryOptions(&sh.registryFlags) {
		cmd.Flags().StringVar(o.value, o.flag, "", o.help)
	}
}

// Registry returns the schema registry of a command, or nil if none is named.
func (sh *Shell) Registry() (*schema.Registry, error) {
	saved, err := sh.Server.SavedRegistry(sh.Env)
	if err != nil {
		return nil, err
	}
	var variables profile.Registry
	for _, o := range registryOptions(&variables) {
		*o.value = sh.Env("TRUNKLINE_" + strings.ToUpper(strings.ReplaceAll(o.flag, "-", "_")))
	}
	variables.Password = sh.Env("TRUNKLINE_SCHEMA_REGISTRY_PASSWORD")
	variables.Token = sh.Env("TRUNKLINE_SCHEMA_REGISTRY_TOKEN")
	sources := []profile.Registry{sh.registryFlags, variables, saved}
	if sh.Server.Context != "" {
		slices.Reverse(sources[1:])
	}
	named := mergeRegistries(sources)
	if named.URL == "" {
		return nil, nil
	}
	return openRegistry(named)
}

// mergeRegistries takes each option from the first source that has it. It skips sources that name another registry, so
// that their credentials are not sent to this registry.
func mergeRegistries(sources []profile.Registry) (r profile.Registry) {
	for _, s := range sources {
		r.URL = cmp.Or(r.URL, s.URL)
		if s.URL != "" && s.URL != r.URL {
			continue
		}
		if r.Token+r.TokenFile == "" {
			r.User = cmp.Or(r.User, s.User)
		}
		if r.Password+r.PasswordFile+r.Token+r.TokenFile == "" {
			r.Password, r.PasswordFile = s.Password, s.PasswordFile
			r.Token, r.TokenFile = s.Token, s.TokenFile
		}
		if r.CertFile == "" {
			r.CertFile = s.CertFile
			r.KeyFile = cmp.Or(r.KeyFile, s.KeyFile)
		}
		r.CAFile = cmp.Or(r.CAFile, s.CAFile)
	}
	return r
}

func openRegistry(r profile.Registry) (*schema.Registry, error) {
	if r.KeyFile != "" && r.CertFile == "" {
		return nil, errors.New("a key file is named without its certificate; add --schema-registry-cert-file")
	}
	config := schema.Config{URL: r.URL, User: r.User, Password: r.Password, Token: r.Token}
	var badPassword, badToken, badTLS error
	if r.PasswordFile != "" {
		config.Password, badPassword = target.ReadSecretFile(r.PasswordFile)
	}
	if r.TokenFile != "" {
		config.Token, badToken = target.ReadSecretFile(r.TokenFile)
	}
	if r.CAFile != "" || r.CertFile != "" {
		files := tlsconf.Files{Section: "schema_registry", CA: r.CAFile, Cert: r.CertFile, Key: cmp.Or(r.KeyFile, r.CertFile)}
		config.TLS, _, badTLS = files.Load()
	}
	if err := cmp.Or(badPassword, badToken, badTLS); err != nil {
		return nil, err
	}
	return schema.New(config)
}

// RegistryToSave checks the flags for the registry of a new context, and returns them with absolute paths.
func (sh *Shell) RegistryToSave() (r profile.Registry, err error) {
	r = sh.registryFlags
	if r == (profile.Registry{}) {
		return r, nil
	}
	if r.URL == "" {
		return r, errors.New("the options of the schema registry need --schema-registry URL")
	}
	for _, o := range registryOptions(&r) {
		if strings.HasSuffix(o.flag, "-file") && *o.value != "" {
			*o.value, err = filepath.Abs(*o.value)
		}
		if err != nil {
			return r, err
		}
	}
	_, err = openRegistry(r)
	return r, err
}

// CompleteSchemas completes a subject of the schema registry. Like CompleteNames, it drops errors.
func (sh *Shell) CompleteSchemas(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(cmd.Context(), CompletionPatience)
	defer cancel()
	var names []string
	if registry, _ := sh.Registry(); registry != nil {
		names, _ = registry.Subjects(ctx)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, begun) }), cobra.ShellCompDirectiveNoFileComp
}
