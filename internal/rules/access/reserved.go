package access

import (
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// The beginnings of the subjects to which rules do not apply.
const (
	InboxPrefix     = "_INBOX."
	jetStreamPrefix = "$JS."
	eventPrefix     = jetStreamPrefix + "EVENT."
)

// PrivateTransactionPrefix begins the transactional ids that need no rule in the text protocol. Each belongs to the user
// that has used it first.
const PrivateTransactionPrefix = "_TXN."

// isReserved reports whether a resource names only inboxes, or only subjects of JetStream.
func (r Resource) isReserved() bool { return r.Kind == "topic" && IsReserved(r.Name) }

// IsReserved reports whether a subject is an inbox or belongs to JetStream. A pattern that begins with a wildcard gives
// no access to these.
func IsReserved[T string | []byte](subject T) bool {
	return IsInbox(subject) || len(subject) > len(jetStreamPrefix) && string(subject[:len(jetStreamPrefix)]) == jetStreamPrefix
}

// IsInbox reports whether a subject is below _INBOX.
func IsInbox[T string | []byte](subject T) bool {
	return len(subject) > len(InboxPrefix) && string(subject[:len(InboxPrefix)]) == InboxPrefix
}

// decideReserved decides for a user that is no administrator. Inboxes are private because their names cannot be guessed.
func decideReserved(action Action, name string) Decision {
	rest, inbox := strings.CutPrefix(name, InboxPrefix)
	first, _, _ := strings.Cut(rest, ".")
	switch {
	case !inbox:
		return Decision{Reason: "subjects below $JS are for administrators; requests and advisories need a permission on their stream"}
	case action == Produce:
		return Decision{Allowed: true, Reason: "every user may publish to an inbox"}
	case (action == Consume || action == Describe) && !address.HasWildcard(first):
		return Decision{Allowed: true, Reason: "every user may subscribe to an inbox whose name it has"}
	}
	return Decision{Reason: "inboxes are private; subscribe below _INBOX.<random name>"}
}

// KeptPrefix begins the name of a standby's copy of a deleted topic after another topic has taken its name. No rule opens
// such a copy, because the rules that have protected its records do not match the new name.
const KeptPrefix = "__kept-"
