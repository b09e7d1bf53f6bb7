package access

import (
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// NamesTopic reports whether the pattern or prefix of a rule includes the name of a topic.
func NamesTopic(pattern, topic string) bool {
	prefix, isPrefix := strings.CutSuffix(pattern, ">")
	return address.Match(pattern, topic) || isPrefix && strings.HasPrefix(topic, prefix)
}
