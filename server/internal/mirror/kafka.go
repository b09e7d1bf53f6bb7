package mirror

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
)

// kafkaSource reads a cluster with Kafka's protocol. It sends raw requests, because a consumer would unpack the batches.
type kafkaSource struct {
	config *bridge.Mirror
	client *kgo.Client
	topics map[string]*kafkaTopic // from the last call of describe
	// committing has the protocol types of the groups with offsets, because ListGroups silently omits a group whose
	// coordinator is offline.
	committing     map[string]string
	unselected     []string // groups of the last listing
	withheldShares []string // warnings about the share groups of the last listing whose offsets the source withholds
	// started has the partitions in which each share group has had a start offset.
	started map[string]map[group.Partition]bool
}

// offsetFetchVersion is the last version whose responses have the names of topics.
const offsetFetchVersion = 9

func openKafka(ctx context.Context, c *bridge.Mirror, dialer nats.Dialer) (*kafkaSource, error) {
	connection := c.Connection()
	if err := connection.CheckFiles(); err != nil {
		return nil, err
	}
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.OffsetFetch.Int16(), offsetFetchVersion)
	options := []kgo.Opt{
		kgo.SeedBrokers(c.Brokers()...), kgo.ClientID("trunkline-mirror-" + c.Name), kgo.MaxVersions(versions), kgo.DisableClientMetrics(),
		kgo.RequestRetries(2),
		kgo.ConnIdleTimeout(15 * time.Minute), // a restart of a broker must show as a failed fetch
		kgo.Dialer(func(ctx context.Context, _, host string) (net.Conn, error) {
			return dialKafka(ctx, dialer, host, c.TLS)
		}),
	}
	client, err := logIn(ctx, c, options)
	if err != nil {
		return nil, fmt.Errorf("connect to Kafka at %s: %w", c.Kafka, err)
	}
	return &kafkaSource{config: c, client: client, committing: make(map[string]string)}, nil
}

// dialKafka reads the TLS files for each connection, so that they can be renewed.
func dialKafka(ctx context.Context, dialer nats.Dialer, host string, files *bridge.TLS) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, SourceTimeout/2)
	defer cancel()
	conn, err := dialer.DialContext(ctx, "tcp", host)
	if err != nil || files == nil {
		return conn, err
	}
	config, _, err := tlsconf.Files{Section: "tls", Cert: files.Cert, Key: files.Key, KeyText: files.KeyText, CA: files.CA}.Load()
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	config.ServerName, _, _ = net.SplitHostPort(host) // it was dialled
	secured := tls.Client(conn, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		_ = conn.Close() // nothing was sent
		return nil, fmt.Errorf("TLS handshake: %w", err)
	}
	return secured, nil
}

// logIn tries the mechanisms in turn, unless the configuration names one. A password that SCRAM has refused is sent
// with PLAIN only over TLS.
func logIn(ctx context.Context, c *bridge.Mirror, options []kgo.Opt) (client *kgo.Client, err error) {
	if c.User == "" {
		return newKafkaClient(ctx, options)
	}
	password := c.Password
	if c.PasswordFile != "" {
		password, err = secretfile.Read("password_file", c.PasswordFile, secretfile.LineBytesMax)
		if err != nil {
			return nil, err
		}
	}
	login := scram.Auth{User: c.User, Pass: password}
	var refused error
	for _, mechanism := range []sasl.Mechanism{login.AsSha512Mechanism(), login.AsSha256Mechanism(), plain.Auth{User: c.User, Pass: password}.AsMechanism()} {
		name := strings.ToLower(mechanism.Name())
		exposesPassword := name == bridge.SASLPlain && refused != nil && c.TLS == nil
		if exposesPassword || c.SASL != "" && !strings.EqualFold(c.SASL, name) {
			continue
		}
		client, err = newKafkaClient(ctx, append(slices.Clip(options), kgo.SASL(mechanism)))
		switch {
		case errors.Is(err, kerr.SaslAuthenticationFailed):
			refused = err
		case !errors.Is(err, kerr.UnsupportedSaslMechanism):
			return client, err
		}
	}
	return nil, fmt.Errorf("%w; check the options user, password and sasl", cmp.Or(refused, err))
}

func newKafkaClient(ctx context.Context, options []kgo.Opt) (*kgo.Client, error) {
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	if err := ping(ctx, client); err != nil {
		client.Close()
		if _, hasResponded := errors.AsType[*kerr.Error](err); !hasResponded {
			err = fmt.Errorf("%w; check that it is a Kafka port, and the options tls and user", err)
		}
		return nil, err
	}
	return client, nil
}

// ping returns nil if a bootstrap broker accepts the client. Otherwise it prefers a refusal to the failure of a connection.
func ping(ctx context.Context, client *kgo.Client) error {
	pinging, cancel := context.WithTimeout(ctx, 2*SourceTimeout)
	defer cancel()
	err := client.Ping(pinging) // it returns only the last broker's error
	seeds := client.SeedBrokers()
	if _, isRefusal := errors.AsType[*kerr.Error](err); err == nil || isRefusal || len(seeds) == 1 {
		return err
	}
	outcomes := make(chan error, len(seeds))
	Each(seeds, func(seed *kgo.Broker) {
		_, err := ask[*kmsg.MetadataResponse](ctx, seed, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}})
		outcomes <- err
	})
	for range seeds {
		outcome := <-outcomes
		if outcome == nil {
			return nil
		}
		if _, isRefusal := errors.AsType[*kerr.Error](outcome); isRefusal {
			err = outcome
		}
	}
	return err
}

func (k *kafkaSource) Close() { k.client.Close() }

func (k *kafkaSource) Visibility() (v Visibility) {
	c := k.config
	if c.User != "" || c.TLS != nil && c.TLS.Cert != "" {
		v.notes = []string{hiddenNote("the topics and groups that %s may not describe", c.User)}
	}
	if c.User != "" || c.TLS != nil {
		v.withoutGroups = []string{"no committed offsets are copied; if it has groups, the mirror's user needs Describe on them"}
	}
	return v
}

// ask sends a request, to one broker or wherever the client routes it.
func ask[R kmsg.Response](ctx context.Context, to kmsg.Requestor, r kmsg.Request) (response R, _ error) {
	ctx, cancel := context.WithTimeout(ctx, SourceTimeout)
	defer cancel()
	got, err := to.Request(ctx, r)
	if err != nil {
		return response, fmt.Errorf("%s at the source: %w", kmsg.NameForKey(r.Key()), err)
	}
	return got.(R), nil
}

var errUnanswered = errors.New("the source has left it out of a response")

// kafkaError returns the error of a code, or nil. A denial names the operation that the mirror needs.
func kafkaError(code int16, operation string) error {
	err := kerr.ErrorForCode(code)
	if errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.GroupAuthorizationFailed) {
		return fmt.Errorf("the mirror's user needs the permission %s at the source: %w", operation, err)
	}
	return err
}
