package group

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Settings configure a group. The zero value is not valid; DefaultSettings is.
type Settings struct {
	Share    Share
	Start    StartPosition
	Inactive time.Duration // how long the group exists without members; 0: for ever
	Records  RecordSettings
	Kafka    KafkaSettings
}

// Share says how members share the work.
type Share string

// The ways to share work.
const (
	SharePartitions Share = "partitions" // each partition belongs to one member
	ShareRecords    Share = "records"    // each record goes to any member
)

// RecordSettings apply to groups that share records.
type RecordSettings struct {
	Rules
	InFlightMax int    // records in flight in the group
	DeadLetter  string // topic for records that were given up; empty: none
	Filter      string // patterns of the subjects to deliver, joined by commas; empty: all
}

// StartPosition says where a group begins in topics that exist when it first reads them.
type StartPosition string

// The start positions.
const (
	Earliest StartPosition = "earliest"
	Latest   StartPosition = "latest"
)

const (
	ackWaitDefault     = 30 * time.Second
	inFlightMaxDefault = 1000
	inFlightMaxLimit   = 100_000 // each costs some hundred bytes
	// queueInactive is how long a group exists without members if a queue subscription has created it. A program that uses
	// random queue names must not fill the server.
	queueInactive = 7 * 24 * time.Hour
)

// DefaultSettings returns the settings of a group that JOIN creates.
func DefaultSettings() Settings {
	return Settings{Share: SharePartitions, Start: Earliest, Records: RecordSettings{Rules: Rules{AckWait: ackWaitDefault}, InFlightMax: inFlightMaxDefault}}
}

// QueueSettings returns the settings of a group that a queue subscription creates.
func QueueSettings() Settings {
	s := DefaultSettings()
	s.Share = ShareRecords
	s.Start = Latest
	s.Inactive = queueInactive
	return s
}

// settingTexts describe the allowed values, by key.
var settingTexts = map[string]string{
	"share":              "partitions or records",
	"start":              "earliest or latest",
	"inactive_threshold": "-1 (forever), or a time of at least 1s such as 7d",
	SessionSetting:       "default, or a time from 1s to 1h",
	HeartbeatSetting:     "default, or a time from 100ms to 1m",
	"ack":                "none or explicit",
	"ack_wait":           "a time from 10ms to 24h, such as 30s",
	"backoff":            "none, or up to 100 times from 10ms to 24h, joined by commas",
	"max_deliver":        "-1 (no limit), or 1 to 1000000",
	"dead_letter":        "the name of a topic, or nothing",
	"max_ack_pending":    "1 to 100000",
	"order":              "none or key",
	"filter":             "up to 100 subjects or patterns joined by commas, such as sensors.*.temp, or nothing",
}

// Set changes a setting. A BAD_SETTING error lists the allowed values. Call Check when all are set.
func (s *Settings) Set(key, value string) *errcode.Error {
	valid := false
	switch key {
	case "share":
		valid = value == string(SharePartitions) || value == string(ShareRecords)
		if valid {
			s.Share = Share(value)
		}
	case "start":
		valid = value == string(Earliest) || value == string(Latest)
		if valid {
			s.Start = StartPosition(value)
		}
	case "inactive_threshold":
		if value == "-1" {
			s.Inactive = 0
			return nil
		}
		d, err := address.ParseDuration(value)
		valid = err == nil && d >= time.Second
		if valid {
			s.Inactive = d
		}
	case SessionSetting:
		s.Kafka.Session, valid = parseOptional(value, time.Second, time.Hour)
	case HeartbeatSetting:
		s.Kafka.Heartbeat, valid = parseOptional(value, 100*time.Millisecond, time.Minute)
	case "ack":
		valid = value == "none" || value == "explicit"
		s.Records.Explicit = value == "explicit"
	case "ack_wait":
		s.Records.AckWait, valid = parseWait(value)
	case "backoff":
		s.Records.Backoff, valid = parseBackoff(value)
	case "max_deliver":
		if value == "-1" {
			s.Records.DeliverMax = 0
			return nil
		}
		valid = setNumber(&s.Records.DeliverMax, value, deliverMaxLimit)
	case "dead_letter":
		valid = value == "" || address.ValidPlainTopic(value) == nil
		s.Records.DeadLetter = value
	case "order":
		valid = value == "none" || value == "key"
		s.Records.KeyOrder = value == "key"
	case "filter":
		s.Records.Filter = value
		valid = validFilter(value)
	case "max_ack_pending":
		valid = setNumber(&s.Records.InFlightMax, value, inFlightMaxLimit)
	default:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("group setting %q is unknown", key[:min(len(key), 64)]),
			"there are "+strings.Join(slices.Sorted(maps.Keys(settingTexts)), ", "))
	}
	if !valid {
		return address.SettingError(key, value, settingTexts[key])
	}
	return nil
}

// filterMax is the number of patterns in a filter, and filterBytesMax their length together. Metadata values should be small.
const (
	filterMax      = 100
	filterBytesMax = 2000
)

func validFilter(value string) bool {
	patterns := strings.Split(value, ",")
	return value == "" || len(patterns) <= filterMax && len(value) <= filterBytesMax &&
		!slices.ContainsFunc(patterns, func(p string) bool { return !address.ValidSubject(p) })
}

// Patterns returns the patterns of Filter.
func (r *RecordSettings) Patterns() []string {
	if r.Filter == "" {
		return nil
	}
	return strings.Split(r.Filter, ",")
}

func setNumber(to *int, value string, limit int) bool {
	n, err := strconv.Atoi(value)
	if err != nil || n < 1 || n > limit {
		return false
	}
	*to = n
	return true
}

const (
	waitMin         = 10 * time.Millisecond
	waitMax         = 24 * time.Hour
	backoffMax      = 100
	deliverMaxLimit = 1_000_000
)

func parseWait(value string) (time.Duration, bool) {
	d, err := address.ParseDuration(value)
	return d, err == nil && d >= waitMin && d <= waitMax
}

func parseBackoff(value string) ([]time.Duration, bool) {
	if value == "none" {
		return nil, true
	}
	var all []time.Duration
	for one := range strings.SplitSeq(value, ",") {
		d, ok := parseWait(one)
		if !ok || len(all) == backoffMax {
			return nil, false
		}
		all = append(all, d)
	}
	return all, true
}

func formatBackoff(all []time.Duration) string {
	if len(all) == 0 {
		return "none"
	}
	texts := make([]string, len(all))
	for i, d := range all {
		texts[i] = address.FormatDuration(d)
	}
	return strings.Join(texts, ",")
}

// Check returns an error if settings contradict each other.
func (s *Settings) Check() *errcode.Error {
	defaults := DefaultSettings()
	set := s.recordTexts()
	unset := defaults.recordTexts()
	for _, key := range slices.Sorted(maps.Keys(set)) {
		switch {
		case set[key] == unset[key]:
		case s.Share != ShareRecords && key != "ack" && (key != "max_ack_pending" || !s.Records.Explicit):
			return errcode.New(errcode.BadSetting, key+" needs share=records", "add share=records, or leave it out")
		case !s.Records.Explicit && needsExplicit(key):
			return errcode.New(errcode.BadSetting, key+" needs ack=explicit", "add ack=explicit, or leave it out")
		}
	}
	return s.Kafka.check(s.Share == SharePartitions || s.Records.Explicit)
}

// CheckFor returns an error if settings contradict each other, or if a group of this name cannot have them.
func (s *Settings) CheckFor(name string) *errcode.Error {
	pattern, _, scoped := strings.Cut(name, ":")
	switch letters := s.Records.DeadLetter; {
	case s.Share == ShareRecords && !scoped && !s.Records.Explicit:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("group %s cannot have share=records: no SUB could join it", name),
			"name it <topic>:<queue>, such as orders:workers, or add ack=explicit for Kafka's share consumers")
	case s.Share == SharePartitions && s.Records.Explicit && !scoped:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("group %s cannot have ack=explicit: no SUB could join it, and JOIN uses COMMIT", name),
			"name it <topic>:<queue>, such as orders:workers, or leave ack out")
	case letters != "" && scoped && pattern == letters:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("group %s reads the topic %s itself", name, letters), "choose another dead-letter topic")
	}
	return s.Check()
}

// ErrShareRecords returns the answer to a JOIN of a group whose members share records.
func ErrShareRecords(name string) *errcode.Error {
	advice := "use a Kafka share consumer, or JOIN another group"
	if pattern, queue, scoped := strings.Cut(name, ":"); scoped {
		advice = fmt.Sprintf("use SUB %s %s <sid>, or JOIN another group", pattern, queue)
	}
	return errcode.New(errcode.BadSetting, fmt.Sprintf("group %s has share=records", name), advice)
}

// Rules returns how records are delivered. If members share partitions, records are not delivered again to the same member
// after some time.
func (s *Settings) Rules() Rules {
	r := s.Records.Rules
	if s.Share == SharePartitions {
		r.AckWait = 0
	}
	return r
}

// Text returns the settings that apply to the group, in the form that Set accepts.
func (s Settings) Text() map[string]string {
	inactive := "-1"
	if s.Inactive > 0 {
		inactive = address.FormatDuration(s.Inactive)
	}
	all := map[string]string{"share": string(s.Share), "start": string(s.Start), "inactive_threshold": inactive}
	s.Kafka.addTexts(all)
	switch texts := s.recordTexts(); {
	case s.Share == ShareRecords:
		maps.Copy(all, texts)
	case s.Records.Explicit:
		all["ack"], all["max_ack_pending"] = texts["ack"], texts["max_ack_pending"]
	}
	if !s.Records.Explicit {
		maps.DeleteFunc(all, func(key, _ string) bool { return needsExplicit(key) })
	}
	return all
}

// needsExplicit reports whether a setting has an effect only with ack=explicit.
func needsExplicit(key string) bool {
	switch key {
	case "ack_wait", "backoff", "max_deliver", "dead_letter", "order":
		return true
	}
	return false
}

func (s *Settings) recordTexts() map[string]string {
	r := &s.Records
	all := map[string]string{
		"ack": "none", "ack_wait": address.FormatDuration(r.AckWait), "backoff": formatBackoff(r.Backoff),
		"max_deliver": "-1", "order": "none", "dead_letter": r.DeadLetter,
		"max_ack_pending": strconv.Itoa(r.InFlightMax),
	}
	if r.Explicit {
		all["ack"] = "explicit"
	}
	if r.DeliverMax > 0 {
		all["max_deliver"] = strconv.Itoa(r.DeliverMax)
	}
	if r.KeyOrder {
		all["order"] = "key"
	}
	if r.Filter != "" {
		all["filter"] = r.Filter
	}
	return all
}

// ParseSettings parses key=value arguments or the result of Text. Missing settings keep their defaults.
func ParseSettings(texts map[string]string) (Settings, *errcode.Error) {
	s := DefaultSettings()
	for _, key := range slices.Sorted(maps.Keys(texts)) {
		if err := s.Set(key, texts[key]); err != nil {
			return s, err
		}
	}
	return s, s.Check()
}
