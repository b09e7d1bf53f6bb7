package answer

import "time"

// Identity is a subject or a group of an identity provider, which may log in as a user.
type Identity struct {
	Name   string `json:"name"`   // PROVIDER:sub=SUBJECT or PROVIDER:group=GROUP
	Issuer string `json:"issuer"` // the URL that the provider had when the identity was added
}

// Session describes a login through an identity provider.
type Session struct {
	Identity    string    `json:"identity"` // PROVIDER:sub=SUBJECT
	Expires     time.Time `json:"expires"`
	RemainingMS int64     `json:"remaining_ms"` // until Expires, for clients whose clock differs
}

// TokenTest is the answer to USER TEST.
type TokenTest struct {
	Accepted bool   `json:"accepted"`
	User     string `json:"user,omitempty"`
	Reason   string `json:"reason,omitempty"` // the failed check

	// These fields are set if a provider has issued the token, and the token is valid.
	Identity string    `json:"identity,omitempty"` // PROVIDER:sub=SUBJECT
	Issuer   string    `json:"issuer,omitempty"`
	Groups   []string  `json:"groups,omitempty"`
	Expires  time.Time `json:"expires,omitzero"`
	Matched  string    `json:"matched,omitempty"` // the identity that selects User
	Choices  []string  `json:"choices,omitempty"` // the users among which the client must choose
	Note     string    `json:"note,omitempty"`
}

// BrowserLogin is an item of the answer to PROVIDERS. It describes OAuth's authorization code flow with PKCE.
type BrowserLogin struct {
	Name        string   `json:"name"`
	Issuer      string   `json:"issuer"`
	AuthURL     string   `json:"auth_url"`
	TokenURL    string   `json:"token_url"`
	ClientID    string   `json:"client_id"`
	Scopes      []string `json:"scopes"`
	UsesIDToken bool     `json:"uses_id_token"` // log in with the ID token, instead of the access token

	HasSecret    bool   `json:"has_secret,omitempty"`    // the provider may require a client secret
	PublicSecret string `json:"public_secret,omitempty"` // the client secret, if the operator has published it
}

// Providers is the answer to CLUSTER PROVIDERS.
type Providers struct {
	HasUsers bool              `json:"has_users"`
	Needed   []Provider        `json:"needed,omitempty"`  // the issuers to which identities of users are bound
	Brokers  []BrokerProviders `json:"brokers,omitempty"` // empty if none is needed, and the connected broker has no auth plugin
}

// BrokerProviders are the identity providers of one broker.
type BrokerProviders struct {
	Broker    int32      `json:"broker"`
	Providers []Provider `json:"providers,omitempty"`
	Error     string     `json:"error,omitempty"` // why they are unknown
}

// Provider is the state of an identity provider.
type Provider struct {
	Name     string `json:"name"`
	Issuer   string `json:"issuer"`
	Problem  string `json:"problem,omitempty"`
	Unusable bool   `json:"unusable,omitempty"` // the problem prevents logins
	Note     string `json:"note,omitempty"`
}
