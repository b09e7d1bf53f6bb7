//go:build linux || darwin

package program

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
)

// oidcOptions returns the configuration of the plugin auth/oidc.
func oidcOptions(providers []oidc.Provider, env []string) []byte {
	isForNetwork := func(name string) bool {
		return slices.Contains([]string{"HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR"}, strings.ToUpper(name))
	}
	text, _ := json.Marshal(pluginConfig{OIDC: providers, Environment: selectVariables(env, isForNetwork)}) // cannot fail: texts
	return text
}

// openOIDC runs in the plugin's process.
func openOIDC(providers []oidc.Provider) (*oidc.Authenticator, error) {
	dir := filepath.Join(sdk.DataDir(), "oidc")
	if len(providers) > 0 {
		_ = os.Mkdir(dir, 0o700) // on a full disk the plugin still works, and reports that it cannot store its keys
	}
	return oidc.New(oidc.Options{Providers: providers, Dir: dir, Logger: sdk.Logger()})
}

// checkProviderFiles returns an error for the first unusable file. A server starts in spite of it, for its local users.
func checkProviderFiles(providers []oidc.Provider) error {
	for _, p := range providers {
		_, _, err := tlsconf.Files{Section: "auth.oidc", CA: p.CAFile}.Load()
		if err == nil && p.TokenFile != "" {
			_, err = secretfile.Read("auth.oidc.token_file", p.TokenFile, auth.SecretBytesMax)
		}
		if err == nil && p.ClientSecretFile != "" {
			_, err = secretfile.Read("auth.oidc.client_secret_file", p.ClientSecretFile, secretfile.LineBytesMax)
		}
		if err == nil && p.CLIClientSecretFile != "" {
			_, err = secretfile.Read("auth.oidc.cli_client_secret_file", p.CLIClientSecretFile, secretfile.LineBytesMax)
		}
		if err != nil {
			return fmt.Errorf("provider %s: %w", p.Name, err)
		}
	}
	return nil
}
