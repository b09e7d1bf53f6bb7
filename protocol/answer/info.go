package answer

// NATSLevel is the NATS server version that INFO reports. Client libraries use it to decide which features they may
// use.
const NATSLevel = "2.12.0"

// Protocol is the version of Trunkline's own verbs.
const Protocol = 1

// Info is the JSON of INFO, the server's greeting. The fields of NATS come first, then Trunkline's own.
type Info struct {
	ServerID     string    `json:"server_id"`
	ServerName   string    `json:"server_name"`
	Version      string    `json:"version"`
	Proto        int       `json:"proto"`
	Go           string    `json:"go"`
	Host         string    `json:"host"`
	Port         int       `json:"port"`
	Headers      bool      `json:"headers"`
	MaxPayload   int       `json:"max_payload"`
	MaxPending   int       `json:"max_pending,omitempty"` // limits.pending; NATS does not send it
	JetStream    bool      `json:"jetstream,omitempty"`
	ClientID     uint64    `json:"client_id"`
	ClientIP     string    `json:"client_ip"`
	URLs         []string  `json:"connect_urls,omitempty"`
	Connected    bool      `json:"connect_info,omitempty"` // this INFO is the answer to CONNECT
	LameDuck     bool      `json:"ldm,omitempty"`
	AuthRequired bool      `json:"auth_required,omitempty"`
	Nonce        string    `json:"nonce,omitempty"` // for a login by nkey
	TLSRequired  bool      `json:"tls_required,omitempty"`
	TLSAvailable bool      `json:"tls_available,omitempty"` // clients may use TLS, and need not
	Trunkline    Extension `json:"trunkline"`
}

// Extension is the part of Info that NATS does not have.
type Extension struct {
	Version  string `json:"version"`
	Protocol int    `json:"protocol"`
	Broker   int    `json:"broker"`
	Cluster  string `json:"cluster"`
	HTTP     string `json:"http,omitempty"` // address of the health endpoints
}
