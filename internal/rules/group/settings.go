package group

import (
	"cmp"
	"fmt"
	"maps"
	"math"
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
	InFlightMax int    // records in flight in the group, or Unlimited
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
	// queueInactive is how long a group exists without members if a queue subscription has created it. A program that uses
	// random queue names must not fill the server.
	queueInactive = 7 * 24 * time.Hour
)

// Unlimited is the InFlightMax of a group without such a limit.
const Unlimited = math.MaxInt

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
	"inactive_threshold": "-1 (forever), or a time above 0 such as 7d",
	SessionSetting:       "default, or a time from 1s to 1h",
	HeartbeatSetting:     "default, or a time from 100ms to 1m",
	"ack":                "none or explicit",
	"ack_wait":           "a time above 0, such as 30s",
	"backoff":            "none, or up to 10000 times joined by commas",
	"max_deliver":        "-1 (no limit), or a number above 0",
	"dead_letter":        "the name of a topic, or nothing",
	"max_ack_pending":    "-1 (no limit), or a number above 0",
	"order":              "none or key",
	"filter":             "up to 10000 subjects or patterns (200KiB in all) joined by commas, such as sensors.*.temp, or nothing",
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
		valid = err == nil && d > 0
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
		d, err := address.ParseDuration(value)
		s.Records.AckWait = d
		valid = err == nil && d > 0
	case "backoff":
		s.Records.Backoff, valid = parseBackoff(value)
	case "max_deliver":
		s.Records.DeliverMax, valid = parseLimit(value, 0)
	case "dead_letter":
		valid = value == "" || address.ValidPlainTopic(value) == nil
		s.Records.DeadLetter = value
	case "order":
		valid = value == "none" || value == "key"
		s.Records.KeyOrder = value == "key"
	case "filter":
		s.Records.Filter = value
		valid = !slices.ContainsFunc(s.Records.Patterns(), func(p string) bool { return !address.ValidSubject(p) })
	case "max_ack_pending":
		s.Records.InFlightMax, valid = parseLimit(value, Unlimited)
	default:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("group setting %q is unknown", key[:min(len(key), 64)]),
			"there are "+strings.Join(slices.Sorted(maps.Keys(settingTexts)), ", "))
	}
	if !valid {
		return address.SettingError(key, value, settingTexts[key])
	}
	return nil
}

// Patterns returns the patterns of Filter.
func (r *RecordSettings) Patterns() []string {
	if r.Filter == "" {
		return nil
	}
	return strings.Split(r.Filter, ",")
}

// MaxAckPending returns InFlightMax as clients write it.
func (r *RecordSettings) MaxAckPending() int {
	if r.InFlightMax == Unlimited {
		return -1
	}
	return r.InFlightMax
}

// parseLimit parses a number above 0. For -1, it returns none.
func parseLimit(value string, none int) (int, bool) {
	if value == "-1" {
		return none, true
	}
	n, err := strconv.Atoi(value)
	return n, err == nil && n > 0
}

func parseBackoff(value string) ([]time.Duration, bool) {
	if value == "none" {
		return nil, true
	}
	var all []time.Duration
	for one := range strings.SplitSeq(value, ",") {
		d, err := address.ParseDuration(one)
		if err != nil {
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

// CheckFor returns an error unless a request may give a group of this name these settings. It includes CheckStorable.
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
	return s.CheckStorable()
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
		"max_ack_pending": strconv.Itoa(r.MaxAckPending()),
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

// ParseSettings parses key=value arguments or the result of Text. Missing and invalid settings keep their defaults.
func ParseSettings(texts map[string]string) (s Settings, fault *errcode.Error) {
	s = DefaultSettings()
	for _, key := range slices.Sorted(maps.Keys(texts)) {
		changed := s
		err := changed.Set(key, texts[key])
		if err == nil {
			s = changed
		}
		fault = cmp.Or(fault, err)
	}
	return s, cmp.Or(fault, s.Check())
}
