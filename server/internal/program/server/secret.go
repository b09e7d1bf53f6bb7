//go:build linux || darwin

package server

import (
	"bytes"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
	"github.com/trunkline-mq/trunkline/server/internal/cluster"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

// secretBytesMin is the size of the shortest secret that is accepted.
const secretBytesMin = 16

// ReadSecrets reads the current secret, and during a change the old one.
func ReadSecrets(c config.Cluster) (s cluster.Secrets, err error) {
	s.Current, err = readSecret("cluster.secret", c.Secret, c.SecretFile)
	s.Changing = c.OldSecret != "" || c.OldSecretFile != ""
	if err == nil && c.OldSecretFile != config.SecretInMetadata {
		s.Old, err = readSecret("cluster.old_secret", c.OldSecret, c.OldSecretFile)
	}
	return s, err
}

// readSecret returns nil without a text and a file: then the brokers use a secret that is in the metadata.
func readSecret(key, text, path string) (secret []byte, err error) {
	switch {
	case path != "":
		secret, err = smallfile.Read(path)
		if err != nil {
			return nil, fmt.Errorf("%s_file: %w", key, err)
		}
	case text != "":
		secret = []byte(text)
	default:
		return nil, nil
	}
	secret = bytes.TrimRight(secret, "\r\n")
	if len(secret) < secretBytesMin {
		return nil, fmt.Errorf("%s has %d bytes; write at least %d random ones, the same for all brokers", SecretSource(key, path), len(secret), secretBytesMin)
	}
	return secret, nil
}

// SecretSource names a secret in a message: by its file, or by its key if path is empty.
func SecretSource(key, path string) string {
	if path == "" {
		return key
	}
	return key + "_file " + path
}
