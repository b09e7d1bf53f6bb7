//go:build linux || darwin

package program

import (
	"encoding/json"

	"github.com/trunkline-mq/trunkline/plugins/objects/s3"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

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
		o := s3Options(t)
		plugin = pluginConfig{S3: o, Environment: selectVariables(env, o.UsesVariable)}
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
