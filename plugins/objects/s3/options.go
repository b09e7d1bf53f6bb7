package s3

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
)

// Options configure a Store. Errors name them by the server's configuration keys.
type Options struct {
	Bucket   string `json:"bucket"`
	Prefix   string `json:"prefix,omitempty"`   // the folder of all keys, without a slash at its ends
	Endpoint string `json:"endpoint,omitempty"` // http(s)://HOST[:PORT]; empty: Amazon's
	Region   string `json:"region,omitempty"`   // empty: the one in Amazon's host name, or us-east-1
	CAFile   string `json:"ca_file,omitempty"`  // empty: the authorities of the system
	// Addressing puts the bucket into the "path", or with "virtual" into the host name. Otherwise the endpoint decides.
	Addressing string `json:"addressing,omitempty"`

	AccessKey     string `json:"access_key,omitempty"`
	AccessKeyFile string `json:"access_key_file,omitempty"`
	SecretKey     string `json:"secret_key,omitempty"`
	SecretKeyFile string `json:"secret_key_file,omitempty"`
	// MachineCredentials selects those of the environment, of AWS's files or of the machine's role, in place of the keys.
	MachineCredentials bool `json:"machine_credentials,omitempty"`
}

const (
	amazonHost = "s3.amazonaws.com"

	connectTimeout = 10 * time.Second
	// idleTimeout is short, because a Put fails on a connection that the other side is closing.
	idleTimeout        = 15 * time.Second
	idleConnectionsMax = 64
)

// New returns a store. It reads the files of the options, and sends no request.
func New(o Options) (*Store, error) {
	if err := s3utils.CheckValidBucketName(o.Bucket); err != nil {
		return nil, fmt.Errorf("tier.url: bucket %q: %w", o.Bucket, err)
	}
	if strings.HasSuffix(o.Bucket, "--x-s3") || strings.HasSuffix(o.Bucket, "--xa-s3") {
		return nil, fmt.Errorf("tier.url: %s is a directory bucket (S3 Express), which does not list its objects in order; use a general purpose bucket",
			o.Bucket)
	}
	endpoint, err := url.Parse(cmp.Or(o.Endpoint, "https://"+amazonHost))
	if err != nil {
		return nil, fmt.Errorf("tier.endpoint: %w", err)
	}
	secure, _, err := tlsconf.Files{Section: "tier", CA: o.CAFile}.Load()
	if err != nil {
		return nil, err
	}
	login, err := o.credentials()
	if err != nil {
		return nil, err
	}
	s := &Store{
		bucket: o.Bucket, endpoint: endpoint.Redacted(), login: "tier.access_key and tier.secret_key",
		region: cmp.Or(o.Region, s3utils.GetRegionFromURL(*endpoint), "us-east-1"), // with one, the library does not ask for it
		transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: connectTimeout, Control: limitUnsent}).DialContext,
			TLSClientConfig: secure, TLSHandshakeTimeout: connectTimeout,
			MaxIdleConnsPerHost: idleConnectionsMax, IdleConnTimeout: idleTimeout, DisableCompression: true,
		},
	}
	if o.MachineCredentials {
		s.login = "the credentials of the machine (tier.machine_credentials)"
	}
	if o.Prefix != "" {
		s.prefix = o.Prefix + "/"
	}
	s.client, err = minio.NewCore(endpoint.Host, &minio.Options{
		Creds: login, Secure: endpoint.Scheme != "http", Region: s.region, Transport: conflictCloser{s.transport},
		BucketLookup: bucketLookups[o.Addressing],
		MaxRetries:   1, // a repeated Put could conflict with its own first attempt
	})
	if err != nil {
		return nil, fmt.Errorf("tier.endpoint: %w", err)
	}
	s.keepAmazonHost(*endpoint)
	return s, nil
}

var bucketLookups = map[string]minio.BucketLookupType{"path": minio.BucketLookupPath, "virtual": minio.BucketLookupDNS}

// keepAmazonHost keeps the library from replacing Amazon's host by a dual-stack host, or by that of us-east-1 for a region
// that it lacks. Its option for acceleration is the only way to set the host, and refuses bucket names with dots.
func (s *Store) keepAmazonHost(endpoint url.URL) {
	s.client.SetS3EnableDualstack(strings.Contains(endpoint.Host, "dualstack"))
	hasUsualDomain := strings.Count(s.region, "-") == 2 && !strings.HasPrefix(s.region, "cn-")
	switch {
	case strings.Contains(s.bucket, "."):
	case s3utils.GetRegionFromURL(endpoint) == s.region:
		s.client.SetS3TransferAccelerate(endpoint.Host)
	case endpoint.Host == amazonHost && hasUsualDomain:
		s.client.SetS3TransferAccelerate("s3." + s.region + ".amazonaws.com")
	}
}
