package request

import (
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Locate asks for the partitions of keys.
type Locate struct {
	Topic []byte
	Keys  partition.Keys
}
