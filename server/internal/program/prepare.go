//go:build linux || darwin

package program

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/program/server"
)

// prepare adds the logins and the warnings from the files that a configuration names.
func prepare(cfg *config.Config, stderr io.Writer) error {
	secrets, err := server.ReadSecrets(cfg.Cluster)
	switch {
	case err == nil || !cfg.Test: // a start reports it when it needs the secret
	case isForAnotherMachine(cfg.Cluster.SecretFile):
		_, _ = fmt.Fprintf(stderr, "cluster.secret_file is not checked, because this machine has no %s\n", serviceDir)
	default:
		return err
	}
	if w := secretWarning(server.SecretSource("cluster.secret", cfg.Cluster.SecretFile), secrets.Current); w != "" {
		cfg.Warnings = append(cfg.Warnings, w)
	}
	cfg.Warnings = append(cfg.Warnings, server.AdminWarnings(cfg.Auth)...)
	cfg.Warnings = append(cfg.Warnings, heapWarnings(cfg.Limits.Memory)...)
	if sys.Portable {
		cfg.Warnings = append(cfg.Warnings, broker.PortableWarning)
	}
	if cfg.Ephemeral {
		cfg.Warnings = append(cfg.Warnings, broker.EphemeralWarning)
	}
	if secrets.Changing {
		key := "cluster.old_secret_file"
		if cfg.Cluster.OldSecret != "" {
			key = "cluster.old_secret"
		}
		cfg.Warnings = append(cfg.Warnings, "the secret of "+key+" is still accepted; remove that option when all brokers run with the new secret")
	}
	oversized := oversizedConfigs(*cfg)
	if cfg.Test && oversized != nil {
		return &config.Error{Faults: oversized}
	}
	if cfg.Test {
		return checkFiles(cfg, stderr)
	}
	cfg.Warnings = append(cfg.Warnings, oversized...) // the server may not need these plugins
	if err := checkProviderFiles(cfg.Auth.OIDC); err != nil {
		cfg.Warnings = append(cfg.Warnings, err.Error())
	}
	return checkLogins(cfg)
}

// checkRisks refuses an exposed server before it opens a port or changes its data directory. The directory shows whether
// there are users, but a broker that is new to its cluster learns that only from the metadata store. So its start is
// refused here only if users would make no difference, and the server checks again before it serves clients.
func checkRisks(cfg *config.Config) error {
	hasUsers, readErr := datadir.HadUsers(cfg.Data)
	refusal, isRefused := errors.AsType[*config.Error](cfg.CheckRisks(hasUsers))
	if !isRefused {
		return nil
	}
	isCertain := readErr == nil && cfg.Metadata == config.MetadataEmbedded
	switch {
	case isCertain || cfg.CheckRisks(true) != nil:
	case !cfg.Test:
		return nil
	case readErr != nil:
		refusal.Faults = append(refusal.Faults, fmt.Sprintf("stored users would count, but %v; repeat this as the server's user", readErr))
	default:
		refusal.Faults = append(refusal.Faults,
			"this check sees only the users that the data directory records; a broker that joins a cluster with users starts without auth.admin")
	}
	return refusal
}

// oversizedConfigs returns a fault for each plugin that cannot start, because its configuration is too large.
func oversizedConfigs(cfg config.Config) (faults []string) {
	all := map[string][]byte{
		"auth.oidc": oidcOptions(cfg.Auth.OIDC, os.Environ()), "tier": objectsOptions(cfg.Tier, os.Environ()), "metadata": metadataOptions(cfg).Config,
	}
	for name, text := range server.LinkConfigs(cfg.Links) {
		all["bridge or mirror "+name] = text
	}
	for kind, named := range cfg.Plugins.Named {
		for name, p := range named {
			all["plugins."+kind+"."+name] = p.Config
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if err := host.CheckConfig(all[name]); err != nil {
			faults = append(faults, name+": "+err.Error())
		}
	}
	return faults
}

// checkLogins reads the credentials for other services.
func checkLogins(cfg *config.Config) error {
	_, registryErr := cfg.Schemas.Open()
	return cmp.Or(cfg.ReadLogins(), checkTier(cfg.Tier), registryErr)
}

// checkFiles opens, for --test, the files that a server opens when it needs them.
func checkFiles(cfg *config.Config, stderr io.Writer) error {
	warnings, certificateErr := server.CheckCertificates(*cfg)
	_, adminErr := server.AdminPassword(cfg.Auth)
	err := cmp.Or(certificateErr, adminErr, checkLogins(cfg), checkProviderFiles(cfg.Auth.OIDC))
	if missing, ok := errors.AsType[*fs.PathError](err); ok && isForAnotherMachine(missing.Path) {
		_, _ = fmt.Fprintf(stderr, "the certificates and passwords are not checked, because this machine has no %s\n", serviceDir)
	} else if err != nil {
		return err
	}
	cfg.Warnings = append(cfg.Warnings, warnings...)
	if _, err := os.Stat(cfg.Plugins.Dir); cfg.Plugins.HasHashes() && errors.Is(err, fs.ErrNotExist) {
		_, _ = fmt.Fprintf(stderr, "the plugins are not checked, because this machine has no %s\n", cfg.Plugins.Dir)
		return nil
	}
	return checkPlugins(cfg)
}

// checkPlugins returns the third-party plugins that a server would refuse. A missing one is only a warning, because
// it may be installed later, and so is one that may belong to the server's user.
func checkPlugins(cfg *config.Config) error {
	var faults []string
	for _, kind := range slices.Sorted(maps.Keys(cfg.Plugins.Named)) {
		named := cfg.Plugins.Named[kind]
		for _, name := range slices.Sorted(maps.Keys(named)) {
			if len(named[name].SHA256) == 0 {
				continue
			}
			path := filepath.Join(cfg.Plugins.Dir, host.ExecutableName(kind, name))
			switch err := checkExecutable(path, named[name].SHA256); {
			case isOfAnotherUser(path) || isOfAnotherUser(cfg.Plugins.Dir) || errors.Is(err, fs.ErrPermission):
				cfg.Warnings = append(cfg.Warnings, path+" is not checked, because it is another user's; repeat this as the server's user")
			case errors.Is(err, host.ErrNoExecutable):
				cfg.Warnings = append(cfg.Warnings, err.Error())
			case err != nil:
				faults = append(faults, err.Error())
			}
		}
	}
	if faults != nil {
		return &config.Error{Faults: faults}
	}
	return nil
}

func checkExecutable(path string, pins []string) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	exe, err := host.OpenExecutable(path)
	if err != nil {
		return err
	}
	return errors.Join(exe.Matches(pins), exe.Close())
}

// isOfAnotherUser reports whether a file belongs neither to root nor to the user of this process.
func isOfAnotherUser(path string) bool {
	var st syscall.Stat_t
	return syscall.Lstat(path, &st) == nil && st.Uid != 0 && int(st.Uid) != os.Geteuid()
}
