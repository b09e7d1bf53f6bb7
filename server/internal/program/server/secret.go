//go:build linux

package server

import (
	"bytes"
	"fmt"
	"os"

	"github.com/trunkline-mq/trunkline/server/internal/cluster"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

// secretBytesMin is the size of the shortest secret that is accepted.
const secretBytesMin = 16

// ReadSecrets reads the current secret, and during a change the old one.
func ReadSecrets(c config.Cluster) (s cluster.Secrets, err error) {
	s.Current, err = readSecret("cluster.secret_file", c.SecretFile)
	if s.Changing = c.OldSecretFile != ""; err == nil && c.OldSecretFile != config.SecretInMetadata {
		s.Old, err = readSecret("cluster.old_secret_file", c.OldSecretFile)
	}
	return s, err
}

// readSecret returns nil without a file: then the brokers use a secret that is in the metadata.
func readSecret(key, path string) ([]byte, error) {
	if path == "" {
		return nil, nil
	}
	secret, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	if secret = bytes.TrimRight(secret, "\r\n"); len(secret) < secretBytesMin {
		return nil, fmt.Errorf("%s %s has %d bytes; write at least %d random ones, the same for all brokers", key, path, len(secret), secretBytesMin)
	}
	return secret, nil
}
