package broker

import (
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// TierOptions configure the object store of tiered topics.
type TierOptions struct {
	// Store is nil without tier.url. While its plugin restarts, calls wait until their context ends.
	Store       objects.Store
	URL         string        // without secrets, for messages
	DeleteDelay time.Duration // how long expired and deleted objects stay in the store
}
