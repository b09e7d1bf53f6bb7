//go:build linux

package program

import (
	"encoding/json"
	"os"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/objects/s3"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

// s3Config is the configuration of the plugin objects/s3.
type s3Config struct {
	s3.Options
	Environment map[string]string `json:"environment,omitempty"` // variables of the server that plugins do not inherit
}

// open runs in the plugin's process.
func (c s3Config) open() (*s3.Store, error) {
	for name, value := range c.Environment {
		if err := os.Setenv(name, value); err != nil {
			return nil, err
		}
	}
	return s3.New(c.Options)
}

func s3Options(t config.Tier) s3.Options {
	return s3.Options{
		Bucket: t.Bucket, Prefix: t.Path, Endpoint: t.Endpoint, Region: t.Region, CAFile: t.CAFile, Addressing: t.Addressing,
		AccessKey: t.AccessKey, AccessKeyFile: t.AccessKeyFile, SecretKey: t.SecretKey, SecretKeyFile: t.SecretKeyFile,
		MachineCredentials: t.MachineCredentials,
	}
}

// objectsOptions returns the configuration of the shipped plugin that tier.url selects.
func objectsOptions(t config.Tier, env []string) []byte {
	plugin := pluginConfig{Data: t.Path}
	if t.Plugin == config.TierS3 {
		plugin = pluginConfig{S3: s3Config{s3Options(t), map[string]string{}}}
		for _, entry := range env {
			if name, value, _ := strings.Cut(entry, "="); plugin.S3.UsesVariable(name) {
				plugin.S3.Environment[name] = value
			}
		}
	}
	text, _ := json.Marshal(plugin) // cannot fail: texts
	return text
}

// checkTier returns why the plugin would refuse its keys or their files. It sends no request.
func checkTier(t config.Tier) error {
	if t.Plugin != config.TierS3 {
		return nil
	}
	_, err := s3.New(s3Options(t))
	return err
}
