package clustercmd

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
)

const configText = `# The configuration of all brokers of trunkline cluster up. Your changes are kept; trunkline-server config show lists the options.
# Environment variables such as TRUNKLINE_LIMITS_PAYLOAD take precedence. So does what cluster up sets: the addresses, the data
# directory, the metadata store with its session, the voters' secret, cluster.size, log.format and storage.reserve.
# To add a plugin, run trunkline plugin install FILE --data with each broker's folder beside this file.
plugins:
  dir: %q
`

// configure gives the brokers their configuration file and their plugin folder, and creates those that are missing. A
// file that the environment names is used as it is.
func (p *plan) configure(env func(string) string) error {
	p.plugins = env("TRUNKLINE_PLUGINS_DIR")
	if p.config = env("TRUNKLINE_CONFIG"); p.config != "" {
		return nil
	}
	p.config = filepath.Join(p.dir, "trunkline.yaml")
	folder := filepath.Join(p.dir, "plugins")
	if err := os.MkdirAll(folder, 0o700); err != nil { // the server refuses a folder that others may write to
		return err
	}
	text, err := smallfile.Read(p.config)
	if errors.Is(err, fs.ErrNotExist) {
		text = fmt.Appendf(nil, configText, cmp.Or(p.plugins, folder))
		err = os.WriteFile(p.config, text, 0o600)
	}
	// After an edit, or a move of the directory, the file may name another folder.
	if strings.Contains(string(text), folder) || strings.Contains(string(text), fmt.Sprintf("%q", folder)) {
		p.plugins = cmp.Or(p.plugins, folder)
	}
	return err
}

// createSecret generates the cluster secret that voters need, unless the environment or an earlier start provides it.
func (p *plan) createSecret(env func(string) string) error {
	if !p.OnQuorum || env("TRUNKLINE_CLUSTER_SECRET") != "" || env("TRUNKLINE_CLUSTER_SECRET_FILE") != "" {
		return nil
	}
	p.secret = filepath.Join(p.dir, secretFile)
	if info, err := os.Stat(p.secret); err == nil && info.Size() > 0 {
		return nil
	}
	return os.WriteFile(p.secret, []byte(rand.Text()+"\n"), 0o600)
}

// places returns the lines that name the configuration file and the plugin folder.
func (p *plan) places() string {
	return fmt.Sprintf("Configuration: %s\nPlugin folder: %s\n\n", p.config, cmp.Or(p.plugins, "see plugins.dir in that file"))
}
