package answer

// Plugins lists plugins.
type Plugins struct {
	Plugins []Plugin `json:"plugins"`
}

// Plugin describes a plugin and its process.
type Plugin struct {
	Kind     string `json:"kind"`
	Name     string `json:"name"`
	Version  string `json:"version"`
	Protocol int    `json:"protocol"` // version of the plugin protocol; 0 before the first start
	// State is starting, ready, restarting or stopped. Since is the time of the last change, in RFC 3339.
	State    string `json:"state"`
	Since    string `json:"since,omitempty"`
	PID      int    `json:"pid"`
	Restarts int    `json:"restarts"`
	RSS      int64  `json:"rss"` // bytes
	// Reloads is the number of Restarts that were requested.
	Reloads int `json:"reloads,omitempty"`
	// LastError is the reason for which a process ended or did not start. It remains after a successful restart.
	LastError string `json:"last_error,omitempty"`
	// LastErrorAt is the time of LastError, in RFC 3339.
	LastErrorAt string `json:"last_error_at,omitempty"`
	SHA256      string `json:"sha256"`
	// Shipped is true for a plugin that is part of the server's binary.
	Shipped bool   `json:"shipped"`
	Path    string `json:"path,omitempty"`
	// Interpreter is the program that runs the plugin if it is a script. The server has verified the script, but not
	// this program.
	Interpreter string `json:"unverified_interpreter,omitempty"`
	// ConfigDigest is equal on the brokers of a cluster that have the same configuration for the plugin.
	ConfigDigest string `json:"config_digest,omitempty"`
}

// Bridges lists bridges.
type Bridges struct {
	Bridges []Bridge `json:"bridges"`
}

// Bridge describes a bridge to another messaging system.
type Bridge struct {
	Name  string       `json:"name"`
	NATS  string       `json:"nats"`            // addresses of the NATS servers
	State string       `json:"state"`           // "running", "waiting", "standby", "starting" or "stopped"
	Error string       `json:"error,omitempty"` // why the bridge waits
	Flows []BridgeFlow `json:"flows"`           // imports and exports, in the order of the configuration

	// DeadLetter is the topic for the messages that the bridge gives up. The first such message creates it.
	DeadLetter string `json:"dead_letter"`
}

// BridgeFlow describes one import or export of a bridge.
type BridgeFlow struct {
	Direction   string  `json:"direction"` // "import" or "export"
	From        string  `json:"from"`
	To          string  `json:"to"`
	Group       string  `json:"group,omitempty"` // consumer group with the position of an export
	State       string  `json:"state"`
	Since       string  `json:"since,omitempty"` // start of the state
	LastError   string  `json:"last_error,omitempty"`
	LastErrorAt string  `json:"last_error_at,omitempty"`
	Messages    int64   `json:"messages"` // copied and acknowledged messages
	Bytes       int64   `json:"bytes"`    // size of their payloads
	Rate        float64 `json:"rate"`     // messages per second in the last seconds
	Lag         int64   `json:"lag"`      // messages that wait to be copied; -1: unknown
	Looped      int64   `json:"looped"`   // messages that were not copied, because they had passed this bridge before
	Dropped     int64   `json:"dropped"`  // messages of core subjects that were lost
	Restarts    int64   `json:"restarts"` // attempts after the first one
	GivenUp     int64   `json:"given_up"` // messages that can never be copied, and were stored as dead letters
}
