package s3

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
	"github.com/trunkline-mq/trunkline/plugins/objects"
)

func (o Options) credentials() (*credentials.Credentials, error) {
	if o.MachineCredentials {
		return credentials.New(&machine{Provider: machineSource(&http.Client{Timeout: connectTimeout})}), nil
	}
	access, accessErr := readKey("tier.access_key", o.AccessKey, o.AccessKeyFile)
	secret, secretErr := readKey("tier.secret_key", o.SecretKey, o.SecretKeyFile)
	return credentials.NewStaticV4(access, secret, ""), cmp.Or(accessErr, secretErr)
}

func readKey(name, text, file string) (string, error) {
	if file != "" {
		return secretfile.Read(name+"_file", file, secretfile.LineBytesMax)
	}
	if text == "" {
		return "", fmt.Errorf("%s is missing; set it, or tier.machine_credentials", name)
	}
	return text, nil
}

// UsesVariable reports whether a store with these options reads an environment variable.
func (o Options) UsesVariable(name string) bool {
	isForNetwork := slices.Contains([]string{"HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR"}, strings.ToUpper(name))
	return isForNetwork || o.MachineCredentials && (name == "HOME" || strings.HasPrefix(name, "AWS_"))
}

// machineSource returns the first source of credentials that is set up. The library's chain would hide the errors of
// all sources, and go on without a login.
func machineSource(client *http.Client) credentials.Provider {
	isSet := func(names ...string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return os.Getenv(name) != "" })
	}
	_, fileErr := os.Stat(filepath.Join(os.Getenv("HOME"), ".aws", "credentials"))
	switch {
	case isSet("AWS_ACCESS_KEY_ID"):
		return &credentials.EnvAWS{}
	case isSet("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI"):
		return &credentials.IAM{Client: client}
	case isSet("AWS_PROFILE", "AWS_SHARED_CREDENTIALS_FILE"), fileErr == nil, strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		return &credentials.FileAWSCredentials{}
	}
	return &credentials.IAM{Client: client, Endpoint: os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT")}
}

// renewalPause separates the attempts to renew keys that are still valid, because requests wait for each attempt.
const renewalPause = 30 * time.Second

var errNoCredentials = errors.New("tier.machine_credentials is set, but the machine provides none")

// machine keeps the keys of a source until they expire, and explains its failures. The library serialises the calls.
type machine struct {
	credentials.Provider
	last    credentials.Value
	renewAt time.Time // after a failed renewal
}

func (m *machine) IsExpired() bool { return !time.Now().Before(m.renewAt) && m.Provider.IsExpired() }

func (m *machine) RetrieveWithCredContext(c *credentials.CredContext) (credentials.Value, error) {
	value, err := m.Provider.RetrieveWithCredContext(c)
	_, isService := m.Provider.(*credentials.IAM)
	_, isProfile := m.Provider.(*credentials.FileAWSCredentials)
	lacksKey := value.AccessKeyID == "" || value.SecretAccessKey == ""
	switch rest := time.Until(m.last.Expiration); {
	case err == nil && !lacksKey:
		m.last = value
		return value, nil
	case rest > 0:
		m.renewAt = time.Now().Add(min(renewalPause, rest/2))
		return m.last, nil
	case err == nil && isProfile:
		err = errors.New("the profile has no keys, and role_arn and source_profile are not supported; give it a credential_process instead")
	case err == nil:
		err = errors.New("a key is empty")
	case isService || m.last.AccessKeyID != "": // a retry may help
		return value, fmt.Errorf("%w: %v", errNoCredentials, err)
	}
	return value, fmt.Errorf("%w: %w: %v", objects.ErrDenied, errNoCredentials, err)
}
