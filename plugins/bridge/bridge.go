// Package bridge defines what a bridge is: a process that copies messages between another messaging system and topics.
// It contains the configuration, the templates in it, and the status that a bridge reports. It does no I/O.
package bridge

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/config/configlist"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// Bridge is a running bridge.
type Bridge interface {
	// Status returns the present state. It does not block.
	Status() Status
	// Close ends the bridge. Messages without an outcome are copied again after the next start.
	Close() error
}

// Config configures a bridge.
type Config struct {
	Name   string `json:"name"`
	Server string `json:"server,omitempty"` // HOST:PORT or URL of the Trunkline server; empty: the one that runs the bridge
	NATS   string `json:"nats"`             // URLs with commas between them
	Domain string `json:"domain,omitempty"` // JetStream domain of the streams; empty: that of the NATS server

	DeadLetter string `json:"dead_letter,omitempty"` // topic for messages that can never be copied; empty: a name made by the bridge

	User     string `json:"user,omitempty"`
	Password string `json:"password,omitempty"`
	Token    string `json:"token,omitempty"`
	NKey     string `json:"nkey,omitempty"`  // file with the seed
	Creds    string `json:"creds,omitempty"` // file with JWT and seed
	TLS      *TLS   `json:"tls,omitempty"`

	// The first lines of these files take the places of Password, Token and Server.
	PasswordFile string `json:"password_file,omitempty"`
	TokenFile    string `json:"token_file,omitempty"`
	ServerFile   string `json:"server_file,omitempty"`

	// These are the contents of the files NKey and Creds, in their places.
	NKeyText  string `json:"nkey_text,omitempty"`
	CredsText string `json:"creds_text,omitempty"`

	Import []Import `json:"import,omitempty"`
	Export []Export `json:"export,omitempty"`
}

// TLS names files in PEM format.
type TLS struct {
	CA      string `json:"ca,omitempty"`
	Cert    string `json:"cert,omitempty"`
	Key     string `json:"key,omitempty"`
	KeyText string `json:"key_text,omitempty"` // PEM in place of the file Key
}

// Import copies messages into topics, from a JetStream stream or from core subjects.
type Import struct {
	Stream   string `json:"stream,omitempty"`
	Subject  string `json:"subject,omitempty"`  // with Stream: only these subjects of it
	To       string `json:"to"`                 // template of the topic
	Key      string `json:"key,omitempty"`      // template; empty: the message's own key, or else its subject
	Start    string `json:"start,omitempty"`    // StartEarliest (default) or StartLatest; only with Stream
	Consumer string `json:"consumer,omitempty"` // durable consumer or queue group; empty: a name made by the bridge
}

// Export copies the records of a topic to subjects.
type Export struct {
	Topic     string `json:"topic"`               // a name or a pattern
	Subject   string `json:"subject"`             // template
	JetStream bool   `json:"jetstream,omitempty"` // wait until a stream has stored each message
	Start     string `json:"start,omitempty"`     // default: StartEarliest with JetStream, otherwise StartLatest
	Group     string `json:"group,omitempty"`     // consumer group; empty: a name made of bridge and topic
}

// Where the first start of an import or export begins.
const (
	StartEarliest = "earliest"
	StartLatest   = "latest"
)

// checkName limits a name, which is part of the paths of sockets, of headers and of consumers.
func checkName(name string) error {
	if !regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,23}$`).MatchString(name) {
		return fmt.Errorf("name %.64q: a name has 1 to 24 lowercase letters, digits, - and _, and begins with a letter or digit", name)
	}
	return nil
}

// Check returns the first fault of a configuration.
func (c *Config) Check() error {
	if err := checkName(c.Name); err != nil {
		return err
	}
	if err := c.checkConnection(); err != nil {
		return err
	}
	if err := address.ValidPlainTopic(c.DeadLetterTopic()); err != nil {
		return fmt.Errorf("dead_letter: %w", plain(err))
	}
	if len(c.Import)+len(c.Export) == 0 {
		return fmt.Errorf("there is nothing to copy; add import or export")
	}
	readers, flows := map[string]bool{}, map[string]bool{} // names that must be unique
	for i := range c.Import {
		in := &c.Import[i]
		if err := in.check(); err != nil {
			return flowFault("import", i, err)
		}
		if in.To == c.DeadLetterTopic() {
			return flowFault("import", i, fmt.Errorf("to is the dead-letter topic; name another dead_letter"))
		}
		reader, flow := in.From()+" "+c.ConsumerName(in, ""), in.From()+" "+in.To
		if readers[reader] || flows[flow] {
			return flowFault("import", i, fmt.Errorf("%s is imported twice; leave one out, or name another topic and another consumer", in.From()))
		}
		readers[reader], flows[flow] = true, true
	}
	clear(flows)
	for i := range c.Export {
		out := &c.Export[i]
		if err := out.check(); err != nil {
			return flowFault("export", i, err)
		}
		if out.Topic == c.DeadLetterTopic() {
			return flowFault("export", i, fmt.Errorf("topic is the bridge's own dead-letter topic; export it with another bridge"))
		}
		reader, flow := c.GroupName(out), out.Topic+" "+out.Subject
		if readers[reader] || flows[flow] {
			return flowFault("export", i, fmt.Errorf("topic %s is exported twice; leave one out, or name another subject and another group", out.Topic))
		}
		readers[reader], flows[flow] = true, true
	}
	return nil
}

// flowFault returns a fault of the import or export with this index.
func flowFault(direction string, index int, err error) error {
	number := strconv.Itoa(index + 1)
	return configlist.Within(err, direction+" "+number+":", direction, number)
}

// From describes the source: a subject, a stream, or a stream and the subject to import from it.
func (in *Import) From() string { return strings.TrimSpace(in.Stream + " " + in.Subject) }

func (c *Config) checkConnection() error {
	if c.NATS == "" {
		return fmt.Errorf("nats is missing; name the server, such as nats://127.0.0.1:4222")
	}
	for url := range strings.SplitSeq(c.NATS, ",") {
		scheme, rest, ok := strings.Cut(strings.TrimSpace(url), "://")
		if !ok {
			scheme, rest = "nats", strings.TrimSpace(url)
		}
		known := scheme == "nats" || scheme == "tls" || scheme == "ws" || scheme == "wss"
		if !known || rest == "" || strings.ContainsAny(rest, " \t\"'") { // the URL may contain a password, so it is not repeated
			return fmt.Errorf("nats is not a URL such as nats://127.0.0.1:4222, or several with commas between them")
		}
	}
	return c.checkLogin()
}

func (c *Config) checkLogin() error {
	if err := c.checkSources(); err != nil {
		return err
	}
	ways := 0
	for _, way := range []string{c.User, c.Token + c.TokenFile, c.NKey + c.NKeyText, c.Creds + c.CredsText} {
		if way != "" {
			ways++
		}
	}
	switch {
	case strings.ContainsAny(c.Domain, ".*> \t"):
		return fmt.Errorf("domain %.64q is not a valid JetStream domain name; write the name alone, such as hub", c.Domain)
	case ways > 1:
		return fmt.Errorf("user, token, nkey and creds are mutually exclusive; keep one of them")
	case (c.User == "") != (c.Password == "" && c.PasswordFile == ""):
		return fmt.Errorf("user and password belong together; add the missing one")
	case c.TLS != nil && (c.TLS.Cert == "") != (c.TLS.Key == "" && c.TLS.KeyText == ""):
		return fmt.Errorf("tls: cert and key belong together; add the missing one")
	}
	return nil
}

func (in *Import) check() error {
	switch {
	case in.Stream == "" && in.Subject == "":
		return fmt.Errorf("it has neither stream nor subject; name what to import")
	case strings.ContainsAny(in.Stream, ".*> \t/\\"):
		return fmt.Errorf("stream %.64q is not a valid stream name; write subjects as subject", in.Stream)
	case in.Subject != "" && !address.ValidSubject(in.Subject):
		return fmt.Errorf("subject %.64q is not a subject; write tokens joined by dots, * for one token, > at the end for the rest", in.Subject)
	case in.To == "":
		return fmt.Errorf("to is missing; name the topic")
	case in.Start != "" && in.Stream == "":
		return fmt.Errorf("start needs a stream, because core subjects have no history; leave it out")
	case strings.ContainsAny(in.Consumer, ".*> \t/\\"):
		return fmt.Errorf("consumer %.64q has a character that NATS does not allow; use letters, digits, - and _", in.Consumer)
	}
	to, err := in.Topic()
	if err != nil {
		return fmt.Errorf("to: %w", err)
	}
	if name, fixed := to.Fixed(); fixed {
		if err := address.ValidPlainTopic(name); err != nil {
			return fmt.Errorf("to: %w", plain(err))
		}
	}
	if _, err := in.KeyTemplate(); err != nil {
		return fmt.Errorf("key: %w", err)
	}
	return checkStart(in.Start)
}

func (out *Export) check() error {
	switch {
	case out.Topic == "":
		return fmt.Errorf("topic is missing; name the topic to export")
	case !address.HasWildcard(out.Topic) && address.ValidPlainTopic(out.Topic) != nil:
		return fmt.Errorf("topic: %w", plain(address.ValidPlainTopic(out.Topic)))
	case !address.ValidSubject(out.Topic):
		return fmt.Errorf("topic %.64q is not a pattern; write tokens joined by dots, * for one token, > at the end for the rest", out.Topic)
	case out.Subject == "":
		return fmt.Errorf("subject is missing; name where the records go")
	case strings.ContainsAny(out.Group, " \t"):
		return fmt.Errorf("group %.64q has a space; leave it out", out.Group)
	}
	subject, err := out.SubjectTemplate()
	if err != nil {
		return fmt.Errorf("subject: %w", err)
	}
	if example := string(subject.Expand(nil, Values{})); !address.ValidSubject(example) || address.HasWildcard(example) {
		return fmt.Errorf("subject %.64q is not a subject to publish to; write tokens joined by dots", out.Subject)
	}
	return checkStart(out.Start)
}

func checkStart(start string) error {
	if start != "" && start != StartEarliest && start != StartLatest {
		return fmt.Errorf("start %.64q is neither %s nor %s", start, StartEarliest, StartLatest)
	}
	return nil
}

// ConsumerName returns the name of the durable consumer or queue group of an import. server identifies the Trunkline
// server, so that each one receives all messages.
func (c *Config) ConsumerName(in *Import, server string) string {
	if in.Consumer != "" {
		return in.Consumer
	}
	name := "trunkline-" + c.Name
	if server != "" {
		name += "-" + server
	}
	if in.Stream != "" && in.Subject != "" {
		name += "-" + word(in.Subject)
	}
	return name
}

// GroupName returns the consumer group of an export.
func (c *Config) GroupName(out *Export) string {
	if out.Group != "" {
		return out.Group
	}
	return "bridge-" + c.Name + "-" + word(out.Topic)
}

// DeadLetterTopic returns the topic for messages that can never be copied.
func (c *Config) DeadLetterTopic() string { return cmp.Or(c.DeadLetter, "bridge."+c.Name+".failed") }

// StartsTopic returns the topic with the times at which the imports with StartLatest have first started.
func (c *Config) StartsTopic() string { return "bridge." + c.Name + ".starts" }

// IsOwnTopic reports whether this bridge or another one keeps a topic for itself. Patterns do not export such topics.
func (c *Config) IsOwnTopic(name string) bool {
	return name == c.DeadLetter || address.Match("bridge.*.failed", name) || address.Match("bridge.*.starts", name)
}

// word replaces everything but letters, digits, - and _, and keeps different wildcards apart.
func word(subject string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z', '0' <= r && r <= '9', r == '-', r == '_':
			return r
		case r == '*':
			return 'X'
		case r == '>':
			return 'Z'
		}
		return '_'
	}, subject)
}

// PathError is a fault at a place in the configuration.
type PathError = configlist.PathError

// Parse reads and checks a list of bridges as YAML or JSON decodes it. Unknown keys are faults.
func Parse(value any) ([]Config, error) {
	return configlist.Parse(value, "bridge", func(c *Config) (string, error) { return c.Name, c.Check() })
}
