package answer

// Plugins lists plugins.
type Plugins struct {
	Plugins []Plugin `json:"plugins"`
}

// Plugin describes a plugin and its process.
type Plugin struct {
	Kind         string `json:"kind"`
	Name         string `json:"name"`
	Version      string `json:"version"`
	Protocol     int    `json:"protocol"`
	State        string `json:"state"`
	Since        string `json:"since,omitempty"`
	PID          int    `json:"pid"`
	Restarts     int    `json:"restarts"`
	RSS          int64  `json:"rss"`
	Reloads      int    `json:"reloads,omitempty"`
	LastError    string `json:"last_error,omitempty"`
	LastErrorAt  string `json:"last_error_at,omitempty"`
	SHA256       string `json:"sha256"`
	Shipped      bool   `json:"shipped"`
	Path         string `json:"path,omitempty"`
	Interpreter  string `json:"unverified_interpreter,omitempty"`
	ConfigDigest string `json:"config_digest,omitempty"`
}

// Bridges lists bridges.
type Bridges struct {
	Bridges []Bridge `json:"bridges"`
}

// Bridge describes a bridge to another messaging system.
type Bridge struct {
	Name  string       `json:"name"`
	NATS  string       `json:"nats"`
	State string       `json:"state"`
	Error string       `json:"error,omitempty"`
	Flows []BridgeFlow `json:"flows"`

	DeadLetter string `json:"dead_letter"`
}

// BridgeFlow describes one import or export of a bridge.
type BridgeFlow struct {
	Direction string  `json:"direction"`
	From      string  `json:"from"`
	To        string  `json:"to"`
	Group     string  `json:"group,omitempty"`
	State     string  `json:"state"`
	Since     string  `json:"since,omitempty"`
	Error     string  `json:"last_error,omitempty"`
	ErrorAt   string  `json:"last_error_at,omitempty"`
	Messages  int64   `json:"messages"`
	Bytes     int64   `json:"bytes"`
	Rate      float64 `json:"rate"`
	Lag       int64   `json:"lag"`
	Looped    int64   `json:"looped"`
	Dropped   int64   `json:"dropped"`
	Restarts  int64   `json:"restarts"`
	GivenUp   int64   `json:"given_up"`
}
