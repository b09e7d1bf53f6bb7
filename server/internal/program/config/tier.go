package config

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// Tier configures the object store of tiered topics.
type Tier struct {
	URL    string // has no secret; empty: there is no store
	Plugin string // TierS3, TierDir, or the name of a third party's plugin
	Bucket string
	Path   string // the absolute directory, or the prefix in the bucket without a slash at its ends

	Endpoint, Region, Addressing string
	AccessKey, SecretKey         string
	AccessKeyFile, SecretKeyFile string // absolute or empty; the plugin reads them at each start
	CAFile                       string // the same
	MachineCredentials           bool

	DeleteDelay time.Duration
}

// The included object stores.
const (
	TierS3  = "s3"
	TierDir = "dir"
)

const (
	tierURLKey   = "tier.url"
	tierURLForms = "s3://BUCKET[/PREFIX], file:///DIRECTORY or plugin://NAME"
)

func tierKeys() []key {
	return []key{
		{tierURLKey, "", "", "Object storage for the old records of topics with tier=on, the same for all brokers. " +
			"The S3 bucket or directory must exist. plugin://NAME selects plugins.objects.NAME. If empty, tiered storage is disabled.",
			parsed("empty, "+tierURLForms, setTierURL)},
		{"tier.endpoint", "", "", "Address of an S3-compatible service, such as https://s3.example.com:9000. If empty, the server uses Amazon S3.",
			parsed("http(s)://HOST[:PORT] or empty", setTierEndpoint)},
		{"tier.region", "", "", "Region of the S3 bucket. If empty, the region is us-east-1, unless tier.endpoint is an Amazon endpoint in another region.",
			parsed("a name or empty", setTierRegion)},
		{"tier.addressing", "auto", "", "S3 addressing style: path puts the bucket name in the URL path, and virtual puts it in the host name. auto selects " +
			"virtual for Amazon, Google and Alibaba, and path otherwise.",
			parsed("auto, path or virtual", setTierAddressing)},
		{"tier.access_key", "", "", "Access key ID for the S3 bucket.", tierLogin(func(c *Config) *string { return &c.Tier.AccessKey })},
		{"tier.access_key_file", "", "", "File whose first line is tier.access_key.", file(func(c *Config) *string { return &c.Tier.AccessKeyFile })},
		{"tier.secret_key", "", "", "Secret access key for tier.access_key.", tierLogin(func(c *Config) *string { return &c.Tier.SecretKey })},
		{"tier.secret_key_file", "", "", "File whose first line is tier.secret_key.", file(func(c *Config) *string { return &c.Tier.SecretKeyFile })},
		{"tier.machine_credentials", false, "", "Whether the S3 credentials come from the machine instead: " +
			"from the AWS_* environment variables, the role of the pod or container, ~/.aws/credentials, or the role of the instance.",
			boolean(func(c *Config) *bool { return &c.Tier.MachineCredentials })},
		{"tier.ca_file", "", "", "PEM file with the CA certificates for verifying tier.endpoint. If empty, the server uses the system's CA certificates.",
			file(func(c *Config) *string { return &c.Tier.CAFile })},
		{"tier.delete_delay", "1h", "", "How long expired and deleted objects stay in object storage. " +
			"The token that marks this cluster as their owner is rotated six times during this period. Use the same value on all brokers.",
			span(func(c *Config) *time.Duration { return &c.Tier.DeleteDelay }, 3*time.Second, 365*24*time.Hour)},
	}
}

// setTierURL does not repeat the value in errors, because it may contain a secret by mistake.
func setTierURL(c *Config, text string) error {
	t := &c.Tier
	t.URL = text
	switch scheme, rest, _ := strings.Cut(text, "://"); {
	case text == "":
	case scheme == "file":
		if !filepath.IsAbs(rest) || strings.ContainsRune(rest, 0) {
			return errors.New("names no absolute directory; write three slashes, as in file:///srv/tier")
		}
		t.Plugin = TierDir
		t.Path = filepath.Clean(rest)
	case scheme == "s3":
		rest = strings.TrimSuffix(rest, "/")
		if objects.CheckKey(rest) != nil {
			return errors.New("is not s3://BUCKET[/PREFIX] with names of letters, digits, . _ and -; " +
				"the address belongs in tier.endpoint, and the credentials in tier.access_key and tier.secret_key")
		}
		t.Plugin = TierS3
		t.Bucket, t.Path, _ = strings.Cut(rest, "/")
	case scheme == "plugin" && pluginName().MatchString(rest) && rest != TierS3 && rest != TierDir:
		t.Plugin = rest
	default:
		return errors.New("is not " + tierURLForms + ", with the name of a third-party plugin")
	}
	return nil
}

func setTierEndpoint(c *Config, text string) error {
	if text == "" {
		return nil
	}
	c.Tier.Endpoint = strings.TrimSuffix(text, "/")
	if !isWebOrigin(c.Tier.Endpoint) {
		return errors.New("is not https://HOST[:PORT] or http://HOST[:PORT]; " +
			"the bucket belongs in tier.url, and the credentials in tier.access_key and tier.secret_key")
	}
	return nil
}

func setTierRegion(c *Config, text string) error {
	c.Tier.Region = text
	if !regexp.MustCompile(`^[\w.-]*$`).MatchString(text) {
		return fmt.Errorf("%.64q is not a region; write one like eu-central-1", text)
	}
	return nil
}

func setTierAddressing(c *Config, text string) error {
	switch text {
	case "auto":
	case "path", "virtual":
		c.Tier.Addressing = text
	default:
		return fmt.Errorf("%.64q is not auto, path or virtual", text)
	}
	return nil
}

// tierLogin removes white space at the ends, which is never part of a key.
func tierLogin(at func(*Config) *string) kind {
	return parsed("a text or empty", func(c *Config, text string) error {
		*at(c) = strings.TrimSpace(text)
		return nil
	})
}

// applyTier checks the keys that depend on tier.url, and makes the names of files absolute for the plugin's process.
func (l *loader) applyTier(t *Tier) {
	l.absolute("tier.access_key_file", &t.AccessKeyFile)
	l.absolute("tier.secret_key_file", &t.SecretKeyFile)
	l.absolute("tier.ca_file", &t.CAFile)
	hasAccess := t.AccessKey != "" || t.AccessKeyFile != ""
	hasSecret := t.SecretKey != "" || t.SecretKeyFile != ""
	_, isConfigured := l.plugins["objects"][t.Plugin]
	switch {
	case !l.sound(tierURLKey):
	case strings.HasPrefix(t.URL, "plugin:") && !isConfigured:
		l.faultOf(tierURLKey, "names a plugin, and no plugins.objects.%s is configured; trunkline plugin install shows what to write", t.Plugin)
	case t.Plugin != TierS3:
		if hasAccess || hasSecret || t.MachineCredentials || t.Endpoint+t.Region+t.Addressing+t.CAFile != "" {
			l.warnings = append(l.warnings,
				"tier.endpoint, tier.region, tier.addressing, tier.ca_file and the credentials have no effect unless tier.url begins with s3://")
		}
	case t.MachineCredentials && (hasAccess || hasSecret):
		l.faultOf("tier.machine_credentials", "excludes tier.access_key and tier.secret_key; choose one source of credentials")
	case !t.MachineCredentials && (!hasAccess || !hasSecret):
		l.faultOf(tierURLKey, "needs credentials; set both tier.access_key and tier.secret_key, or their files, or else tier.machine_credentials")
	case t.CAFile != "" && strings.HasPrefix(t.Endpoint, "http:"):
		l.faultOf("tier.ca_file", "has no effect without TLS; begin tier.endpoint with https://")
	}
}
