package command

import (
	"encoding/json"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
)

// Connect holds the fields of CONNECT's JSON that this server uses. Absent fields keep their defaults, and NATS's other
// fields are ignored.
type Connect struct {
	Verbose       *bool  `json:"verbose,omitempty"`
	Headers       *bool  `json:"headers,omitempty"`
	Protocol      int    `json:"protocol"`
	Lang          string `json:"lang,omitempty"`
	Name          string `json:"name,omitempty"`
	Version       string `json:"version,omitempty"`
	Addresses     bool   `json:"addresses"`
	Timestamps    bool   `json:"timestamps"`
	Pedantic      *bool  `json:"pedantic,omitempty"`
	Echo          *bool  `json:"echo,omitempty"`
	NoReply       bool   `json:"no_responders"`
	Relay         bool   `json:"relay,omitempty"`          // the client is another broker, on behalf of a client there
	Address       string `json:"client_address,omitempty"` // with Relay: where the other broker's client is
	RelayUser     string `json:"relay_user,omitempty"`     // with Relay: its user there
	RelayIdentity string `json:"relay_identity,omitempty"` // with Relay: its identity, for the audit log
	RelayTyped    bool   `json:"relay_typed,omitempty"`    // with Relay: it has sent no CONNECT
}

// ParseProof returns the credentials in the JSON of CONNECT. Connect does not have them, so that they are neither kept
// nor passed on.
func ParseProof(args [][]byte) access.Proof {
	var sent struct {
		User, Pass, NKey, Sig, JWT string
		Token                      string `json:"auth_token"`
	}
	if len(args) > 0 {
		_ = json.Unmarshal(args[0], &sent) // a field of another type is absent
	}
	return access.Proof{
		User: sent.User, Password: sent.Pass, NKey: sent.NKey, Signature: sent.Sig, Token: strings.TrimSpace(sent.Token), HasJWT: sent.JWT != "",
	}
}

// ParseConnect parses the JSON of CONNECT. Without JSON, all fields have their defaults.
func ParseConnect(args [][]byte) (ask Connect, _ *errcode.Error) {
	if len(args) > 0 {
		if err := json.Unmarshal(args[0], &ask); err != nil {
			return ask, errcode.New(errcode.BadJSON, "CONNECT's JSON cannot be read: "+request.JSONFault(err), `send CONNECT {} or CONNECT {"verbose":false}`)
		}
	}
	switch {
	case ask.Protocol < 0 || ask.Protocol > 1:
		return ask, errcode.New(errcode.BadArgs, "protocol "+strconv.Itoa(ask.Protocol)+" is not supported", "send 0 or 1")
	case ask.NoReply && ask.Headers != nil && !*ask.Headers:
		return ask, errcode.New(errcode.BadArgs, "no_responders needs headers", "send \"headers\":true, or leave no_responders out")
	}
	return ask, nil
}

// IsLibrary reports whether the client is a NATS library.
func (ask *Connect) IsLibrary() bool { return natslib.Is(ask.Lang) }

// Options holds the settings that CONNECT can change.
type Options struct {
	Verbose    bool
	Headers    bool // the client reads HMSG
	Timestamps bool // every record has a Timestamp header
	Literal    bool // subjects are plain topic names
	Library    bool // the client is a NATS library, so errors use the texts of NATS
	Relay      bool // the client is another broker, on behalf of a client there: its subscriptions only join groups
	Pedantic   bool // NATS libraries: a publish to an invalid subject is an error

	Echo         bool // the connection's own subscriptions receive what it publishes
	InfoDue      bool // send INFO after the next PONG, as NATS does for clients with protocol 1
	NoResponders bool // a request on a live subject without subscribers is answered at once
}

// DefaultOptions returns the options of a connection without CONNECT.
func DefaultOptions() Options {
	return Options{Verbose: true, Headers: true, Pedantic: true, Echo: true}
}

// Options returns the connection's options for a CONNECT.
func (ask *Connect) Options() Options {
	o := Options{
		Verbose:    ask.Verbose == nil || *ask.Verbose,
		Headers:    !ask.IsLibrary(), // a NATS library gets headers only if it asks for them
		Timestamps: ask.Timestamps,
		Library:    ask.IsLibrary(),
		Literal:    ask.IsLibrary() && !ask.Addresses,
		Pedantic:   ask.Pedantic == nil || *ask.Pedantic,
		Echo:       ask.Echo == nil || *ask.Echo,
		InfoDue:    ask.Protocol >= 1,
	}
	if ask.Headers != nil {
		o.Headers = *ask.Headers
	}
	o.NoResponders = ask.NoReply && o.Headers
	if ask.Relay { // each command has one answer
		o.Relay = true
		o.Verbose = true
		o.InfoDue = false
	}
	return o
}
