package config

import (
	"strings"
	"testing"
)

func TestTierURLSelectsThePlugin(t *testing.T) {
	plugin := "\nplugins: {dir: /p, objects: {mine: {sha256: " + strings.Repeat("a", 64) + "}}}"
	for text, want := range map[string][3]string{
		"url: 'file:///srv/a b/'":                                   {"dir", "", "/srv/a b"},
		"url: 's3://logs', machine_credentials: true":               {"s3", "logs", ""},
		"url: 's3://logs/a/b/', access_key: a, secret_key_file: /s": {"s3", "logs", "a/b"},
		"url: 'plugin://mine'":                                      {"mine", "", ""},
	} {
		c, err := load(t, "tier: {"+text+"}"+plugin, nil, nil)
		if got := [3]string{c.Tier.Plugin, c.Tier.Bucket, c.Tier.Path}; err != nil || got != want || len(c.Warnings) > 0 {
			t.Errorf("%s: %q, %q, %v", text, got, c.Warnings, err)
		}
	}
}

func TestTierErrorsSuggestAFixAndHideSecrets(t *testing.T) {
	const login = "url: 's3://logs', access_key: a, secret_key: hunter2, "
	for text, want := range map[string]string{
		"url: /srv/tier":                    "file:///DIRECTORY",
		"url: 'file://tier'":                "three slashes",
		"url: 's3://'":                      "s3://BUCKET",
		"url: 's3://me:hunter2@logs'":       "tier.secret_key",
		"url: 's3://logs?secret=hunter2'":   "tier.secret_key",
		"url: 's3://logs/../a'":             "s3://BUCKET",
		"url: 's3://logs', access_key: a":   "needs credentials",
		"url: 'plugin://mine'":              "plugins.objects.mine",
		"url: 'plugin://dir'":               "third-party",
		"endpoint: 'host:9000'":             "https://HOST",
		"endpoint: 'https://a:hunter2@h'":   "https://HOST",
		"endpoint: 'https://h/logs'":        "belongs in tier.url",
		"region: EU (Frankfurt)":            "not a region",
		"delete_delay: 2s":                  "3s",
		login + "machine_credentials: true": "choose one",

		login + "endpoint: 'http://h', ca_file: /c": "without TLS",
	} {
		_, err := load(t, "tier: {"+text+"}", nil, nil)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", text, err)
		}
	}
}
