// Package address parses the addresses in commands, such as "orders", "orders#k42", "orders/2@17" and "orders@1h", and
// tells topic names from live subjects. It also parses sizes and durations with units.
//
// It has no I/O and does not know which topics exist. An Address aliases the field that it was parsed from.
package address

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// Address is topic[#key] or topic[/partition][@position], taken apart. Topic may hold wildcards or be no legal topic
// name: that is for ValidTopic, HasWildcard and IsLive to say.
type Address struct {
	Topic     []byte
	Key       []byte
	HasKey    bool
	Partition partition.ID // partition.None if the address names none
	Position  Position
}

// PositionKind says how a Position is meant.
type PositionKind uint8

const (
	// None means that the address has no position.
	None PositionKind = iota
	// Offset is the record at offset N.
	Offset
	// Earliest is the first record there is.
	Earliest
	// Latest is the record that comes next.
	Latest
	// LastN is N records before Latest.
	LastN
	// Time is the first record not older than N, in milliseconds since the Unix epoch.
	Time
	// Ago is the first record not older than Ago before now.
	Ago
)

// Position is a place in a partition.
type Position struct {
	Kind PositionKind
	N    int64
	Ago  time.Duration
}

// Parse reads a field of a control line. It allocates only for an error, which is an *errcode.Error.
func Parse(field []byte) (Address, error) {
	end := bytes.IndexAny(field, "#/@")
	if end < 0 {
		end = len(field)
	}
	a := Address{Topic: field[:end:end], Partition: partition.None}
	if end == 0 {
		return Address{}, bad(field, "names no topic", "write topic, topic#key, topic/partition or topic/partition@position")
	}
	rest := field[end:]
	if len(rest) > 0 && rest[0] == '#' {
		if a.Key, a.HasKey = rest[1:], true; len(a.Key) == 0 {
			return Address{}, bad(field, "has an empty key", "write the key after #, or leave # out for a record without a key")
		}
		if bytes.ContainsFunc(a.Key, func(r rune) bool { return r < ' ' || r == 0x7f }) {
			return Address{}, bad(field, "has a control byte in its key", "send such a key in a header, Key-Base64")
		}
		return a, nil
	}
	if bytes.IndexByte(rest, '#') >= 0 {
		return Address{}, bad(field, "has a key beside a partition or a position", "name either the key or the partition")
	}
	if len(rest) > 0 && rest[0] == '/' {
		id, after := rest[1:], []byte(nil)
		if at := bytes.IndexByte(id, '@'); at >= 0 {
			id, after = id[:at], id[at:]
		}
		n, ok := parseDecimal(id)
		if !ok || n > int64(1<<31-1) {
			return Address{}, bad(field, fmt.Sprintf("has the partition %q, which is not a number", errcode.Clip(id)),
				"write topic/partition, with a partition from 0")
		}
		a.Partition, rest = partition.ID(n), after
	}
	if len(rest) > 0 { // the rest begins with @
		var fault, hint string
		if a.Position, fault, hint = parsePosition(rest[1:]); fault != "" {
			return Address{}, bad(field, fmt.Sprintf("has the position %q, which %s", errcode.Clip(rest[1:]), fault), hint)
		}
	}
	return a, nil
}

// ParseLiteral takes the whole field as the topic: libraries that know NATS only do not expect marks in a subject.
func ParseLiteral(field []byte) Address {
	return Address{Topic: field, Partition: partition.None}
}

// ForPublish returns an error if the address has a position, which makes no sense for a publish.
func (a *Address) ForPublish() error {
	if a.Position.Kind != None {
		return bad(a.Topic, "is published to with a position", "leave @ out: a record goes to the end of the log")
	}
	return nil
}

// ForRead returns an error if the address has a key, which makes no sense for a read.
func (a *Address) ForRead() error {
	if a.HasKey {
		return bad(a.Topic, "is read with a key", "leave # out: a read names a partition or a whole topic")
	}
	return nil
}

// String writes the address as a person would; Parse reads it back. A position in time is written in UTC.
func (a Address) String() string {
	b := append([]byte(nil), a.Topic...)
	if a.HasKey {
		return string(append(append(b, '#'), a.Key...))
	}
	if a.Partition != partition.None {
		b = append(b, '/')
		b = strconv.AppendInt(b, int64(a.Partition), 10)
	}
	return string(b) + a.Position.String()
}

// String returns the position with its @, or "" for None.
func (p Position) String() string {
	switch p.Kind {
	case Offset:
		return "@" + strconv.FormatInt(p.N, 10)
	case Earliest:
		return "@earliest"
	case Latest:
		return "@latest"
	case LastN:
		return "@-" + strconv.FormatInt(p.N, 10)
	case Time:
		return "@" + timestamp.Milli(p.N).String()
	case Ago:
		return "@" + FormatDuration(p.Ago)
	}
	return ""
}

// epochMillisMin is the number of milliseconds from which on a position such as 1764000000000ms is a time since the Unix epoch,
// in September 2001. A smaller number is a time before now.
const epochMillisMin = 1_000_000_000_000

// The years within which a number that is no offset is taken for a time.
const (
	yearMin = 2001
	yearMax = 2100
)

// meant interprets an offset beyond the end of a log as a Unix time in seconds, milliseconds, microseconds or
// nanoseconds, if that gives a plausible year.
func (p Position) meant() (Position, bool) {
	for _, unit := range []time.Duration{time.Second, time.Millisecond, time.Microsecond, time.Nanosecond} {
		perSecond := int64(time.Second / unit)
		at := time.Unix(p.N/perSecond, p.N%perSecond*int64(unit)).UTC()
		if p.Kind == Offset && at.Year() >= yearMin && at.Year() < yearMax {
			return Position{Kind: Time, N: at.UnixMilli()}, true
		}
	}
	return Position{}, false
}

// OutOfRange returns the error for an offset outside [start, end] of the named partition. If the offset is probably a
// time, the error shows how to write it.
func (p Position) OutOfRange(name string, start, end record.Offset) *errcode.Error {
	hint := "read from one of these, or from @earliest or @latest"
	if at, ok := p.meant(); ok && p.N > int64(end) {
		hint += fmt.Sprintf(" (if you mean a time, write it as %s)", at)
	}
	return errcode.New(errcode.OffsetOutOfRange, fmt.Sprintf("%s can be read from offsets %d to %d, not %d", name, start, end, p.N), hint)
}

// AppendAddress appends the full address of a record: "orders/2@17".
func AppendAddress(dst []byte, topic string, p partition.ID, off record.Offset) []byte {
	dst = append(dst, topic...)
	dst = append(dst, '/')
	dst = strconv.AppendInt(dst, int64(p), 10)
	dst = append(dst, '@')
	return strconv.AppendInt(dst, int64(off), 10)
}

const positionHint = "write an offset, earliest, latest, -N for the last N, 1h for an hour ago, or a time: 2026-11-22, " +
	"2026-11-22T08:00:00Z or 1764000000000ms"

// ParsePosition reads a position by itself, with or without its @. The error is an *errcode.Error.
func ParsePosition(s string) (Position, error) {
	s = strings.TrimPrefix(s, "@")
	p, fault, hint := parsePosition([]byte(s))
	if fault != "" {
		return Position{}, errcode.New(errcode.BadAddress, fmt.Sprintf("position %q %s", errcode.Clip(s), fault), hint)
	}
	return p, nil
}

// parsePosition parses the text after the @ of an address. A fault is a verb phrase: "cannot be read".
func parsePosition(pos []byte) (p Position, fault, hint string) {
	switch {
	case string(pos) == "earliest":
		return Position{Kind: Earliest}, "", ""
	case string(pos) == "latest":
		return Position{Kind: Latest}, "", ""
	case bytes.IndexByte(pos, 'T') >= 0:
		if at, ok := timestamp.Parse(pos); ok {
			return Position{Kind: Time, N: int64(at)}, "", ""
		}
		if _, ok := timestamp.Parse(append(bytes.Clone(errcode.Clip(pos)), 'Z')); ok {
			return Position{}, "has no time zone", "add Z for UTC, or an offset from it such as +01:00"
		}
	case len(pos) > 0 && pos[0] == '-':
		if n, ok := parseDecimal(pos[1:]); ok && n > 0 {
			return Position{Kind: LastN, N: n}, "", ""
		}
	default:
		if n, ok := parseDecimal(pos); ok {
			return Position{Kind: Offset, N: n}, "", ""
		}
		if t, ok := parseDate(pos); ok {
			return Position{Kind: Time, N: t.UnixMilli()}, "", ""
		}
		if n, unit, f := cutNumber(pos); f == fine && string(unit) == "ms" && n >= epochMillisMin {
			return Position{Kind: Time, N: n}, "", ""
		}
		if d, f := parseDuration(pos); f == fine {
			return Position{Kind: Ago, Ago: d}, "", ""
		}
	}
	return Position{}, "cannot be read", positionHint
}

// parseDate reads YYYY-MM-DD as the beginning of that day in UTC.
func parseDate(s []byte) (time.Time, bool) {
	if len(s) != len(time.DateOnly) || s[4] != '-' || s[7] != '-' {
		return time.Time{}, false
	}
	year, okYear := parseDecimal(s[:4])
	month, okMonth := parseDecimal(s[5:7])
	day, okDay := parseDecimal(s[8:])
	t := time.Date(int(year), time.Month(month), int(day), 0, 0, 0, 0, time.UTC)
	exists := t.Month() == time.Month(month) && t.Day() == int(day) // else it was moved into another month
	return t, okYear && okMonth && okDay && exists
}

// parseDecimal reads digits only, up to the largest int64.
func parseDecimal[T string | []byte](s T) (int64, bool) {
	var n int64
	for i := range len(s) {
		c := s[i]
		if c < '0' || c > '9' || n > (1<<63-1-int64(c-'0'))/10 {
			return 0, false
		}
		n = n*10 + int64(c-'0')
	}
	return n, len(s) > 0
}

func bad(field []byte, what, hint string) *errcode.Error {
	return errcode.New(errcode.BadAddress, fmt.Sprintf("address %q %s", errcode.Clip(field), what), hint)
}
