package config

import (
	"os"
	"path/filepath"
)

// ephemeralFlag is also the origin of the defaults that it changes.
const ephemeralFlag = "--ephemeral"

// ephemeralDefaults returns the defaults that --ephemeral changes. That of data is a pattern for os.MkdirTemp. The
// reserve is enough to start and to delete topics on a full disk.
func ephemeralDefaults() map[string]string {
	return map[string]string{"data": filepath.Join(os.TempDir(), "trunkline-data-*"), "storage.reserve": "256KiB", "storage.journal": "0"}
}

// applyEphemeral refuses a cluster, whose other brokers would count this one as a durable replica.
func (l *loader) applyEphemeral(c *Config) {
	if !c.Ephemeral {
		return
	}
	c.TemporaryData = l.origin["data"] == ephemeralFlag
	if c.Metadata != MetadataEmbedded && c.Metadata != "" {
		l.fault("%s runs a standalone server, and cannot use the metadata store %s; leave out the flag, or the options for a cluster",
			ephemeralFlag, c.Metadata)
	}
}
