package access

import (
	"regexp"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

var kafkaTopicPattern = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)

// isKafkaTopic accepts Kafka's names of topics, and their beginnings. A pattern with the length would be slow to compile.
func isKafkaTopic(name string) bool { return len(name) <= 249 && kafkaTopicPattern.MatchString(name) }

// topicPrefix returns the resource of all topics and subjects that begin with a text.
func topicPrefix(stem string) Resource {
	if pattern := stem + anyRest; strings.HasSuffix(stem, ".") && address.ValidSubject(pattern) {
		return Topic(pattern)
	}
	return Resource{Kind: "topic", Name: stem, IsPrefix: true}
}

// isTopicPrefix reports whether the name in a rule is a text without wildcards, followed by >.
func isTopicPrefix(name string) bool {
	stem, ok := strings.CutSuffix(name, anyRest)
	if !ok || stem == "" || strings.ContainsAny(stem, "*>,/") {
		return false
	}
	return isKafkaTopic(stem) || address.ValidSubject(name)
}

// prefixOverlaps reports whether some name that matches a pattern begins with a prefix.
func prefixOverlaps(prefix, pattern string) bool {
	for {
		fixed, prefixRest, isWhole := strings.Cut(prefix, ".")
		token, patternRest, more := strings.Cut(pattern, ".")
		switch {
		case token == ">" && !more:
			return true
		case !isWhole:
			return token == "*" || strings.HasPrefix(token, fixed)
		case !more, token != fixed && token != "*":
			return false
		}
		prefix, pattern = prefixRest, patternRest
	}
}

// reaches reports whether a denial concerns some name of a resource, or another rule all its names.
func (r *Rule) reaches(on Resource) bool {
	if stem, ok := strings.CutSuffix(r.On.Name, anyRest); ok && r.Action.isKafkas() && isNamedLikeGroup(on.Kind) {
		// The end of an id decides whether its beginning is escaped.
		return strings.HasPrefix(group.ToKafka(on.Name), group.ToKafka(stem))
	}
	if r.Deny {
		return r.On.overlaps(on)
	}
	return r.On.covers(on)
}
