package group

import (
	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
)

// Range is the offsets in [From, To).
type Range = offsetrange.Range

// Ranges is a set of offsets, such as those of the finished records.
type Ranges = offsetrange.List
