package bridge

import (
	"regexp"
	"strings"
	"time"
)

// The states of a bridge, and of one import or export.
const (
	StateStarting = "starting"
	StateRunning  = "running"
	StateWaiting  = "waiting" // Error says for what; the bridge retries
	StateStandby  = "standby" // another process with the same configuration copies the messages, or the cluster is no primary
	StateStopped  = "stopped"
)

// Status describes a bridge for operators.
type Status struct {
	Name  string
	NATS  string // without credentials
	State string
	Error string // why it waits
	Flows []Flow
	// DeadLetter is the topic for the messages that the bridge gives up. It exists from the first one on.
	DeadLetter string
}

// The directions of a Flow.
const (
	DirectionImport = "import"
	DirectionExport = "export"
)

// Flow describes one import or export. The counters begin at 0 with each start of the bridge.
type Flow struct {
	Direction string
	From      string
	To        string
	Group     string // consumer group with the position of an export; the server adds it from the configuration
	State     string
	Since     *time.Time // start of this state
	Error     string     // the last one, also after the flow has recovered
	ErrorAt   *time.Time
	Messages  int64   // copied and acknowledged
	Bytes     int64   // of their payloads
	Rate      float64 // messages per second in the last seconds
	Lag       int64   // messages that wait to be copied; -1: unknown
	Looped    int64   // not copied, because they had passed this bridge before
	Dropped   int64   // lost messages of core subjects, and those that are missing after a restore
	GivenUp   int64   // stored as dead letters
	Restarts  int64   // attempts after the first one
}

// Describe returns the status of a bridge that has not started.
func (c *Config) Describe() Status {
	st := Status{Name: c.Name, NATS: Redacted(c.NATS), State: StateStarting, DeadLetter: c.DeadLetterTopic()}
	for i := range c.Import {
		st.Flows = append(st.Flows, Flow{Direction: DirectionImport, From: c.Import[i].From(), To: c.Import[i].To, State: StateStarting, Lag: -1})
	}
	for _, out := range c.Export {
		st.Flows = append(st.Flows, Flow{Direction: DirectionExport, From: out.Topic, To: out.Subject, Group: c.GroupName(&out), State: StateStarting, Lag: -1})
	}
	return st
}

// Sum sets the state of the bridge to the worst one of its flows. It is on standby only if all its flows are.
func (s *Status) Sum() {
	s.State, s.Error = StateStandby, ""
	for _, f := range s.Flows {
		switch {
		case f.State == StateWaiting:
			s.State, s.Error = StateWaiting, f.From+" → "+f.To+": "+f.Error
			return
		case f.State == StateStandby:
		case f.State != StateRunning || s.State == StateStandby:
			s.State = f.State
		}
	}
}

// Redacted returns the URLs of a configuration without user names and passwords.
func Redacted(urls string) string {
	var all []string
	parts := strings.Split(urls, ",")
	for i, text := range parts {
		text = strings.TrimSpace(text)
		at := strings.LastIndexByte(text, '@')
		isComplete := at >= 0 && hostAndPort.MatchString(text[at+1:])
		switch {
		case !isComplete && continuesLogin(parts[i+1:]):
		case at >= 0:
			all = append(all, urlScheme.FindString(text)+text[at+1:])
		default:
			all = append(all, text)
		}
	}
	return strings.Join(all, ",")
}

var (
	urlScheme   = regexp.MustCompile(`^(nats|tls|wss?)://`)
	hostAndPort = regexp.MustCompile(`.:\d+$`)
)

// continuesLogin reports whether the texts after a comma may be the rest of a password.
func continuesLogin(parts []string) bool {
	for _, text := range parts {
		if urlScheme.MatchString(strings.TrimSpace(text)) {
			return false
		}
		if strings.Contains(text, "@") {
			return true
		}
	}
	return false
}
