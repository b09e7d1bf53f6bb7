package answer

// User describes a user. It has no secrets, except for a token that the request has made.
type User struct {
	Name        string   `json:"name"`
	Admin       bool     `json:"admin"`
	Logins      []string `json:"logins"` // of "password", "token", "nkey" and "certificate"
	NKey        string   `json:"nkey,omitempty"`
	Certificate string   `json:"certificate,omitempty"`
	BytesIn     int64    `json:"bytes_in,omitempty"` // per second and broker
	BytesOut    int64    `json:"bytes_out,omitempty"`
	Connections int64    `json:"connections,omitempty"`
	Rules       int      `json:"rules"` // their number
	NewToken    string   `json:"new_token,omitempty"`
}

// Rule allows or denies one action of a user.
type Rule struct {
	User     string `json:"user"`
	Action   string `json:"action"`
	Resource string `json:"resource"`
	Deny     bool   `json:"deny"`
}

// Decision is the answer to ACL TEST.
type Decision struct {
	Allowed bool   `json:"allowed"`
	Rule    *Rule  `json:"rule,omitempty"`   // the deciding one
	Reason  string `json:"reason,omitempty"` // if no rule decides
}
