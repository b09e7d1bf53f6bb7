package bridge

import (
	"net/url"
	"strings"
	"time"
)

// The states of a bridge, and of one import or export.
const (
	StateStarting = "starting"
	StateRunning  = "running"
	StateWaiting  = "waiting" // Error says for what; the bridge retries
	StateStandby  = "standby" // another process with the same configuration copies the messages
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
	Dropped   int64   // lost messages of core subjects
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
	for text := range strings.SplitSeq(urls, ",") {
		text = strings.TrimSpace(text)
		if u, err := url.Parse(text); err == nil && u.User != nil {
			u.User = nil
			text = u.String()
		} else if _, behind, ok := strings.Cut(text, "@"); ok {
			text = behind
		}
		all = append(all, text)
	}
	return strings.Join(all, ",")
}
