package request

import (
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Requests that show or change users and their rules.
type (
	// ListUsers asks for all users.
	ListUsers struct {
		Returns[[]answer.User]
	}
	// UserInfo asks for one user. An empty name means the client's own.
	UserInfo struct {
		Returns[answer.User]
		Name string
	}
	// DeleteUser deletes a user and its rules.
	DeleteUser struct {
		Returns[answer.DeletedUser]
		Name string
	}
	// ListOwned asks what the server does with the rights of a user. An empty name asks for the work that lacks these rights.
	ListOwned struct {
		Returns[answer.Ownership]
		User string
	}
	// ListRules asks for the rules of a user. An empty name means all.
	ListRules struct {
		Returns[[]answer.Rule]
		User string
	}
	// ChangeRules adds or deletes rules.
	ChangeRules struct {
		Returns[Name]
		User   string
		Rules  []access.Rule
		Delete bool
	}
	// TestToken asks which user a token selects. User is the client's choice among several, or empty.
	TestToken struct {
		Returns[answer.TokenTest]
		Token, User string
	}
	// TestRule asks whether a user may do something.
	TestRule struct {
		Returns[answer.Decision]
		User   string
		Action access.Action
		On     access.Resource
	}
)

// PutUser adds a user, or changes one. nil leaves a field as it is, and an empty text removes a credential.
type PutUser struct {
	Returns[answer.ChangedUser]
	Name string
	Add  bool

	Admin, Token                   *bool
	Password, NKey, Certificate    *string
	BytesIn, BytesOut, Connections *int64
	Identities                     *IdentityChange
}

// IdentityChange changes the identities of a user. They have no issuers yet.
type IdentityChange struct {
	Replaces    bool // the present identities are removed first
	Add, Remove []access.Identity
}
