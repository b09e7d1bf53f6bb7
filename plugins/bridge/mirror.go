package bridge

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/config/configlist"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// The protocols with which a mirror reads its source.
const (
	ProtocolKafka = "kafka"
	ProtocolNATS  = "nats"
	// ProtocolTrunkline copies everything that a backup has.
	ProtocolTrunkline = "trunkline"
)

// The values of Mirror.SASL.
const (
	SASLPlain    = "plain"
	SASLScram256 = "scram-sha-256"
	SASLScram512 = "scram-sha-512"
)

// mirrorRateMin is the lowest rate in bytes per second. At that rate, a batch of 1 MiB delays a check by 16 seconds.
const mirrorRateMin = 64 << 10

// Mirror configures a mirror, which is a bridge that keeps offsets. Its credentials are like those of Config.
type Mirror struct {
	Name  string `json:"name"`
	Kafka string `json:"kafka,omitempty"` // HOST:PORT of brokers, with commas between them
	NATS  string `json:"nats,omitempty"`
	// Trunkline has HOST:PORT of brokers, with commas between them.
	Trunkline string `json:"trunkline,omitempty"`
	Users     *bool  `json:"users,omitempty"` // false: the users of a Trunkline source are not copied

	Domain string   `json:"domain,omitempty"`
	Topics Patterns `json:"topics,omitempty"` // or streams
	Groups Patterns `json:"groups,omitempty"` // or durable consumers
	Rate   string   `json:"rate,omitempty"`   // a size per second; empty: no limit

	SASL         string `json:"sasl,omitempty"` // empty: the mirror finds the mechanism
	User         string `json:"user,omitempty"`
	Password     string `json:"password,omitempty"`
	PasswordFile string `json:"password_file,omitempty"`
	Token        string `json:"token,omitempty"`
	TokenFile    string `json:"token_file,omitempty"`
	NKey         string `json:"nkey,omitempty"`
	NKeyText     string `json:"nkey_text,omitempty"`
	Creds        string `json:"creds,omitempty"`
	CredsText    string `json:"creds_text,omitempty"`
	TLS          *TLS   `json:"tls,omitempty"`
}

// Patterns select names. In a pattern, * matches any characters.
type Patterns []string

// Selects reports whether a pattern matches the name, or there are no patterns.
func (all Patterns) Selects(name string) bool {
	return len(all) == 0 || slices.ContainsFunc(all, func(pattern string) bool { return matches(pattern, name) })
}

func matches(pattern, name string) bool {
	parts := strings.Split(pattern, "*")
	if len(parts) == 1 {
		return pattern == name
	}
	rest, found := strings.CutPrefix(name, parts[0])
	for i := 1; found && i < len(parts)-1; i++ {
		_, rest, found = strings.Cut(rest, parts[i])
	}
	return found && strings.HasSuffix(rest, parts[len(parts)-1])
}

// ParseMirrors works like Parse for a list of mirrors.
func ParseMirrors(value any) ([]Mirror, error) {
	return configlist.Parse(value, "mirror", func(m *Mirror) (string, error) { return m.Name, m.Check() })
}

// MirrorPrefix begins the name of a mirror's process. No bridge can have such a name.
const MirrorPrefix = "mirror."

// Connection returns the name of the mirror's process and its credentials, in the form of a bridge.
func (m *Mirror) Connection() Config {
	return Config{
		Name: MirrorPrefix + m.Name, NATS: m.NATS, Domain: m.Domain, TLS: m.TLS,
		User: m.User, Password: m.Password, PasswordFile: m.PasswordFile, Token: m.Token, TokenFile: m.TokenFile,
		NKey: m.NKey, NKeyText: m.NKeyText, Creds: m.Creds, CredsText: m.CredsText,
	}
}

// Describe returns the status of a mirror that has not started. Its only flow has the protocol as its direction, and
// leads from the source's addresses to the mirror's name.
func (m *Mirror) Describe() Status {
	flow := Flow{Direction: ProtocolKafka, From: m.Kafka, To: m.Name, State: StateStarting, Lag: -1}
	if m.NATS != "" {
		flow.Direction = ProtocolNATS
		flow.From = Redacted(m.NATS)
	}
	if m.Trunkline != "" {
		flow.Direction = ProtocolTrunkline
		flow.From = m.Trunkline
	}
	return Status{Name: MirrorPrefix + m.Name, State: StateStarting, Flows: []Flow{flow}}
}

// BytesPerSecond returns Rate, or 0 if there is no limit.
func (m *Mirror) BytesPerSecond() int64 {
	n, _ := address.ParseBytes(strings.TrimSuffix(m.Rate, "/s")) // Check reports it
	return n
}

// Brokers returns the addresses of Kafka or Trunkline.
func (m *Mirror) Brokers() []string {
	return strings.Split(strings.ReplaceAll(m.Kafka+m.Trunkline, ", ", ","), ",")
}

// CopiesCluster reports whether the mirror makes a standby of a whole Trunkline cluster, which can switch over.
func (m *Mirror) CopiesCluster() bool {
	return m.Trunkline != "" && m.Topics == nil && m.Groups == nil
}

// CopiesUsers reports whether the users and their permissions follow the source.
func (m *Mirror) CopiesUsers() bool {
	return m.Trunkline != "" && m.Topics == nil && (m.Users == nil || *m.Users)
}

// Check returns the first fault of a configuration.
func (m *Mirror) Check() error {
	if err := checkName(m.Name); err != nil {
		return err
	}
	switch {
	case m.Kafka == "" && m.NATS == "" && m.Trunkline == "":
		return errors.New("it has neither kafka nor nats nor trunkline; name the source, such as kafka: 127.0.0.1:9092")
	case m.Trunkline != "" && m.Kafka+m.NATS != "":
		return errors.New("trunkline excludes kafka and nats; it copies both topics and streams")
	case m.Users != nil && m.Trunkline == "":
		return errors.New("users applies only to trunkline; leave it out")
	case m.Users != nil && *m.Users && m.Topics != nil:
		return errors.New("users are not copied together with topics; leave one of the options out")
	case m.Kafka != "" && m.NATS != "":
		return errors.New("kafka and nats are mutually exclusive; use one mirror for each")
	case m.Topics != nil && len(m.Topics) == 0:
		return errors.New("topics is empty; name the topics, or leave the option out to copy all")
	case m.Groups != nil && len(m.Groups) == 0:
		return errors.New("groups is empty; name the groups, or leave the option out to copy all")
	case m.Rate != "" && m.BytesPerSecond() < mirrorRateMin:
		return fmt.Errorf("rate %.64q is not a size of at least 64KiB; write the bytes per second, such as 50MiB", m.Rate)
	case m.SASL != "" && (m.Kafka == "" || m.User == ""):
		return errors.New("sasl needs kafka and user; add them, or leave sasl out")
	}
	isPattern := regexp.MustCompile(`^[\w.*-]+$`).MatchString
	for _, pattern := range m.Topics {
		if !isPattern(pattern) {
			return fmt.Errorf("topics has %.64q; write one name in each entry, in which * matches any characters", pattern)
		}
	}
	c := m.Connection()
	if m.NATS != "" {
		return c.checkConnection()
	}
	if m.Trunkline != "" {
		return cmp.Or(m.checkTrunkline(), c.checkLogin())
	}
	return cmp.Or(m.checkKafka(), c.checkLogin())
}

// checkBrokers does not repeat the addresses, because they may contain a password.
func (m *Mirror) checkBrokers(option, example string) error {
	for _, broker := range m.Brokers() {
		host, port, _ := net.SplitHostPort(broker)
		_, err := strconv.ParseUint(port, 10, 16)
		if err != nil || host == "" || strings.ContainsAny(host, "/@ ") {
			return fmt.Errorf("%s is not an address such as %s, or several with commas between them", option, example)
		}
	}
	return nil
}

func (m *Mirror) checkTrunkline() error {
	if m.Domain+m.Creds+m.CredsText != "" {
		return errors.New("domain and creds apply only to nats; use user and password, token, nkey or tls")
	}
	return m.checkBrokers("trunkline", "127.0.0.1:8765")
}

func (m *Mirror) checkKafka() error {
	if err := m.checkBrokers("kafka", "127.0.0.1:9092"); err != nil {
		return err
	}
	if !slices.Contains([]string{"", SASLPlain, SASLScram256, SASLScram512}, strings.ToLower(m.SASL)) {
		return fmt.Errorf("sasl %.64q is not supported; choose %s, %s or %s", m.SASL, SASLPlain, SASLScram256, SASLScram512)
	}
	if m.Domain+m.Token+m.TokenFile+m.NKey+m.NKeyText+m.Creds+m.CredsText != "" {
		return errors.New("domain, token, nkey and creds apply only to nats; use user and password, or tls")
	}
	return nil
}
