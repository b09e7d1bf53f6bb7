package jsapi

import (
	"encoding/json"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// IsStreamCreation reports whether a request creates a stream.
func IsStreamCreation(subject []byte) bool { return hasPrefix(subject, apiPrefix+"STREAM.CREATE.") }

// Scope is what a message may concern. Messages whose scopes do not overlap may overtake each other.
type Scope struct {
	streams  []string // results of address.Fold
	subjects []string // may have wildcards
	isTotal  bool     // it concerns all streams
}

// ScopeOfSubject returns the scope of a publish or a subscription. The subject may also be the name of a topic.
func ScopeOfSubject(subject string) Scope {
	return Scope{streams: []string{address.Fold(subject)}, subjects: []string{subject}}
}

// ScopeOfRequest returns the scope of a message for Handle.
func ScopeOfRequest(subject string, payload []byte) Scope {
	group, _, stream := split(subject)
	switch group {
	case "STREAM.CREATE", "STREAM.UPDATE":
		return scopeOfConfig(stream, payload)
	case "STREAM.NAMES", "STREAM.LIST":
		var ask listRequest
		if json.Unmarshal(payload, &ask) == nil && ask.Subject != "" {
			return ScopeOfSubject(ask.Subject)
		}
		return Scope{isTotal: true}
	case "INFO":
		return Scope{isTotal: true}
	}
	return Scope{streams: []string{address.Fold(stream)}}
}

func scopeOfConfig(stream string, payload []byte) Scope {
	var config struct {
		Subjects []string `json:"subjects"`
		Sources  []struct {
			Name string `json:"name"`
		} `json:"sources"`
	}
	_ = json.Unmarshal(payload, &config) // the handler refuses invalid JSON
	s := ScopeOfSubject(stream)
	s.subjects = append(s.subjects, config.Subjects...)
	for _, source := range config.Sources {
		s.streams = append(s.streams, address.Fold(source.Name))
	}
	return s
}

// Overlaps reports whether a later message must wait for the creation of a stream that has the scope s.
func (s Scope) Overlaps(later Scope) bool {
	hasStream := func(name string) bool { return slices.Contains(s.streams, name) }
	return later.isTotal || slices.ContainsFunc(later.streams, hasStream) || slices.ContainsFunc(later.subjects, s.hasSubject)
}

func (s Scope) hasSubject(subject string) bool {
	return slices.ContainsFunc(s.subjects, func(own string) bool { return address.Overlap(own, subject) })
}

// IsCreationAnswer reports whether a payload is the answer to a request that creates a stream.
func IsCreationAnswer(payload []byte) bool {
	return hasPrefix(payload, `{"type":"`+answerTypePrefix+`stream_create_response"`)
}
