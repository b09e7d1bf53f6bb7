package setting

import (
	"cmp"
	"encoding/json"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// Source selects the messages that a stream copies from another topic, its origin.
type Source struct {
	Name       string      `json:"name"`
	StartSeq   uint64      `json:"opt_start_seq,omitempty"`
	StartTime  *time.Time  `json:"opt_start_time,omitempty"`
	Filter     string      `json:"filter_subject,omitempty"`
	Transforms []Transform `json:"subject_transforms,omitempty"`
}

// Selection returns the filter or the transforms as transforms.
func (s *Source) Selection() []Transform {
	if len(s.Transforms) > 0 {
		return s.Transforms
	}
	return []Transform{{Source: s.Filter}}
}

// Subjects returns the patterns that the source selects and their destinations, as nats-server writes them into the
// header Nats-Stream-Source.
func (s *Source) Subjects() string {
	var from, to []string
	for _, t := range s.Selection() {
		from = append(from, cmp.Or(t.Source, ">"))
		to = append(to, cmp.Or(t.Destination, ">"))
	}
	return strings.Join(from, "\f") + " " + strings.Join(to, "\f")
}

// Key identifies the source within its stream. The start position is no part of it.
func (s *Source) Key() string { return address.Fold(s.Name) + " " + s.Subjects() }

// Sources has the parts of a stream's stored configuration that concern its sources.
type Sources struct {
	Config struct {
		All []Source `json:"sources"`
	} `json:"config"`
	// Migrated has the keys of the sources that another server has run. They continue where it has stopped.
	Migrated []string `json:"migrated_sources"`
}

// ParseSources works like ParseStream.
func ParseSources(stored json.RawMessage) (s Sources) {
	if len(stored) > 0 {
		_ = json.Unmarshal(stored, &s) // the server has written it
	}
	return s
}

// presence reports whether a JSON array has elements. Unlike a slice, it leaves a Topic comparable.
type presence bool

// UnmarshalJSON implements json.Unmarshaler.
func (p *presence) UnmarshalJSON(text []byte) error {
	var all []json.RawMessage
	err := json.Unmarshal(text, &all)
	*p = len(all) > 0
	return err
}

// HasSources reports whether the stream copies other topics.
func (s *Stream) HasSources() bool { return bool(s.Config.Sources) }

// IsRecording reports whether the records of the topic have subjects. Otherwise its name is their only subject.
func (t *Topic) IsRecording() bool { return t.Subjects != "" || t.Stream.HasSources() }

// TranslateOwner returns the stored configuration of a stream with another reference to its owner.
func TranslateOwner(stored json.RawMessage, translate func(reference string) string) json.RawMessage {
	owner := ParseStream(stored).Owner
	var fields map[string]json.RawMessage
	if owner == "" || json.Unmarshal(stored, &fields) != nil {
		return stored
	}
	fields["owner"], _ = json.Marshal(translate(owner)) // a string and parsed JSON cannot fail
	translated, _ := json.Marshal(fields)
	return translated
}
