// Package partitioning defines the settings that a topic gives to its partitioner. Only the plugin knows what they mean, so
// this package has just their limits, their stored form and their form in listings. It has no I/O.
package partitioning

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Prefix turns the name of a partitioner's setting into the key of a topic setting.
const Prefix = "partitioner."

// The limits keep a topic within one value of the metadata store.
const (
	BytesMax     = 256 << 10 // total size of the names and values
	CountMax     = 10_000
	NameBytesMax = 128
)

// ListedBytesMax is the size of the largest value that a listing shows.
const ListedBytesMax = 256

// Settings are the settings of one topic. They are immutable, and the zero value is empty.
type Settings struct{ c *content }

type content struct {
	values map[string]string
	id     string
	stored string
}

// New checks settings. It leaves out those with an empty value.
func New(values map[string]string) (Settings, *errcode.Error) { return Settings{}.With(values) }

// With returns the settings after some changes. An empty value removes a setting.
func (s Settings) With(changes map[string]string) (Settings, *errcode.Error) {
	c := content{values: s.Values()}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		if err := check(name, changes[name]); err != nil {
			return s, err
		}
		c.values[name] = changes[name]
	}
	maps.DeleteFunc(c.values, func(_, value string) bool { return value == "" })
	var joined []byte
	size := 0
	for _, name := range slices.Sorted(maps.Keys(c.values)) {
		size += len(name) + len(c.values[name])
		joined = fmt.Appendf(joined, "%s=%s\x00", name, c.values[name])
	}
	switch {
	case len(c.values) == 0:
		return Settings{}, nil
	case size > BytesMax:
		return s, errcode.New(errcode.BadSetting,
			fmt.Sprintf("the partitioner's settings would have %d bytes, and the limit is 256 KiB (%d bytes) in all", size, BytesMax),
			"shorten or remove some of them")
	case len(c.values) > CountMax:
		return s, errcode.New(errcode.BadSetting,
			fmt.Sprintf("the partitioner would have %d settings, and the limit is %d", len(c.values), CountMax), "put a table into one value")
	}
	c.id = fmt.Sprintf("%.16x", sha256.Sum256(joined))
	c.stored = base64.StdEncoding.EncodeToString(joined) // JSON's escapes could make the text six times as large
	return Settings{&c}, nil
}

func check(name, value string) *errcode.Error {
	isOdd := func(r rune) bool { return r == '=' || unicode.IsSpace(r) || unicode.IsControl(r) }
	if name == "" || len(name) > NameBytesMax || !utf8.ValidString(name) || strings.ContainsFunc(name, isOdd) {
		return errcode.New(errcode.BadSetting, fmt.Sprintf("%q is not the key of a setting", errcode.Clip(Prefix+name)),
			fmt.Sprintf("after %s write a name of 1 to %d bytes without spaces, as in %sseparator", Prefix, NameBytesMax, Prefix))
	}
	isControl := func(r rune) bool { return unicode.IsControl(r) && r != '\t' && r != '\n' && r != '\r' }
	if !utf8.ValidString(value) || strings.ContainsFunc(value, isControl) {
		return errcode.New(errcode.BadSetting, fmt.Sprintf("the value of %s%s is not text", Prefix, name),
			"use UTF-8, with no control characters but tabs and line ends")
	}
	return nil
}

// IsEmpty reports whether there is no setting.
func (s Settings) IsEmpty() bool { return s.c == nil }

// ID returns a digest of the settings, or "" if they are empty.
func (s Settings) ID() string { return s.content().id }

// Stored returns the form in which the metadata and backups have the settings.
func (s Settings) Stored() string { return s.content().stored }

// Values returns a copy of the settings, by their names without Prefix.
func (s Settings) Values() map[string]string {
	values := make(map[string]string)
	maps.Copy(values, s.content().values)
	return values
}

func (s Settings) content() content {
	if s.c == nil {
		return content{}
	}
	return *s.c
}

// Parse parses the result of Stored.
func Parse(stored string) (Settings, *errcode.Error) {
	if stored == "" {
		return Settings{}, nil
	}
	joined, err := base64.StdEncoding.DecodeString(stored)
	if err != nil {
		return Settings{}, errcode.Wrap(errcode.BadSetting, err, "the stored settings of the partitioner are damaged", "restore the topic from a backup")
	}
	values := make(map[string]string)
	for entry := range strings.FieldsFuncSeq(string(joined), func(r rune) bool { return r == 0 }) {
		name, value, _ := strings.Cut(entry, "=")
		values[name] = value
	}
	return New(values)
}

// AddTo adds the settings to a listing of a topic's settings. A large value becomes an object with its size and digest, so
// that no program can take it for the value.
func (s Settings) AddTo(listing map[string]any) {
	for name, value := range s.content().values {
		listing[Prefix+name] = value
		if len(value) > ListedBytesMax {
			listing[Prefix+name] = map[string]any{"bytes": len(value), "sha256": fmt.Sprintf("%x", sha256.Sum256([]byte(value)))}
		}
	}
}

// Describe returns a value of such a listing as text for people.
func Describe(listed any) string {
	if large, ok := listed.(map[string]any); ok {
		return fmt.Sprintf("(%v bytes, sha256 %v)", large["bytes"], large["sha256"])
	}
	return fmt.Sprint(listed)
}
