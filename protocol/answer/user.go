package answer

// User describes a user. It has no secrets.
type User struct {
	Name  string `json:"name"`
	Admin bool   `json:"admin"`
	// Logins lists the ways in which the user can log in: password, token, nkey, certificate and identity.
	Logins      []string `json:"logins"`
	NKey        string   `json:"nkey,omitempty"`        // the public key
	Certificate string   `json:"certificate,omitempty"` // the name in the client certificate
	// BytesIn and BytesOut are limits per second. They and Connections apply to each broker, and 0 means no limit.
	BytesIn     int64 `json:"bytes_in,omitempty"`
	BytesOut    int64 `json:"bytes_out,omitempty"`
	Connections int   `json:"connections,omitempty"`
	Rules       int   `json:"rules"` // their number

	Identities []Identity `json:"identities,omitempty"`
	Session    *Session   `json:"session,omitempty"` // only in the answer to USER INFO without a name, if the login expires
}

// ChangedUser is the answer to USER ADD and USER ALTER.
type ChangedUser struct {
	User
	NewToken string `json:"new_token,omitempty"` // if the request has made one
}

// Rule allows or denies one action of a user.
type Rule struct {
	User string `json:"user"`
	// Action is produce, consume, describe, create, alter, delete or backup. ACL ADD and ACL DELETE accept several, with commas.
	// A rule from one of Kafka's ACLs has its operation, such as kafka:read.
	Action string `json:"action"`
	// Resource is topic:NAME, topic:PATTERN, group:NAME, transaction:ID or cluster. A > at the end stands for any rest.
	Resource string `json:"resource"`
	Deny     bool   `json:"deny"`
}

// Decision is the answer to ACL TEST.
type Decision struct {
	Allowed bool   `json:"allowed"`
	Rule    *Rule  `json:"rule,omitempty"`   // the deciding one, or nil
	Reason  string `json:"reason,omitempty"` // if no rule decides
}
