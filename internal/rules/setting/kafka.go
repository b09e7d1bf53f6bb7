package setting

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// The settings decide what a topic does. Topic.Kafka only adds what Kafka's clients expect to read back: which keys they
// have set, values beyond the range of a setting, and keys without an effect. An entry counts while its setting agrees.
// The exception is TimeLimits, which exists only there.

// Kafka has the configurations that Kafka's clients have set. See KafkaConfigs.
type Kafka struct {
	Query      string     // as in a URL
	TimeLimits TimeLimits // derived from it
}

// kafkaBytesMax limits Topic.Kafka, because values in the metadata store should be below 4 KiB.
const kafkaBytesMax = 2000

// KafkaConfig is a configuration of a topic as Kafka's clients see it.
type KafkaConfig struct {
	Name, Value string
	Default     string
	BrokerName  string // of the default; may be empty
	Setting     string // that it stands for, or "kafka" for TimeLimits; empty: it has no effect
	Type        KafkaType
	IsSet       bool
}

// KafkaConfigs returns all configurations of the topic, ordered by name. One that differs from its default counts as set.
func (t *Topic) KafkaConfigs(p Preset) []KafkaConfig {
	set := t.kafkaSet(p)
	defaultOf := t.kafkaDefaults(p)
	all := make([]KafkaConfig, 0, len(kafkaKeys))
	for i := range kafkaKeys {
		k := &kafkaKeys[i]
		c := KafkaConfig{Name: k.name, Default: defaultOf(k), BrokerName: k.broker, Setting: k.setting, Type: k.kind}
		if k.limitsTime() {
			c.Setting = "kafka"
		}
		if c.Value, c.IsSet = set[k.name]; !c.IsSet {
			c.Value = c.Default
		}
		if c.IsSet || !k.retired {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b KafkaConfig) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// Ignored returns the configurations, each as name=value, that are stored but do not apply as they would in Kafka or
// JetStream.
func (t *Topic) Ignored() (all []string) {
	if codec := t.Stream.Config.Compression; codec != "" {
		all = append(all, "compression="+codec+" (messages are stored uncompressed)")
	}
	if t.Kafka.Query == "" {
		return all
	}
	for name, value := range t.kafkaStored() {
		k, _ := findKafkaKey(name)
		switch {
		case k.isIgnored(t) && value != k.initial:
			all = append(all, name+"="+value)
		case k.applies(t) && isClamped(number(value), number(k.get(t))):
			all = append(all, fmt.Sprintf("%s=%s (%s applies)", name, value, k.get(t)))
		}
	}
	slices.Sort(all)
	return all
}

func (k *kafkaKey) isIgnored(t *Topic) bool {
	if k.isLocalLimit() || k.name == keyAcceptDelete {
		return !t.Tier.IsOn
	}
	return k.setting == "" && !k.limitsTime()
}

// isClamped reports whether a setting has another number than was given. Negative and huge numbers all mean no limit.
func isClamped(given, applied int64) bool {
	usual := int64(Defaults().MessageBytes)
	isUsualBatch := applied == usual+batchOverhead && given >= usual
	return given != applied && given >= 0 && given < timeMax.Milliseconds() && !isUsualBatch
}

func (k *kafkaKey) defaultFor(t *Topic, p Preset) string { return t.kafkaDefaults(p)(k) }

// kafkaDefaults works like defaultFor for many keys, which share the built-in defaults.
func (t *Topic) kafkaDefaults(p Preset) func(*kafkaKey) string {
	builtIn := t.defaultsWith(p, "")
	return func(k *kafkaKey) string {
		if k.setting == "" {
			return k.initial
		}
		if _, isSet := p[k.setting]; isSet {
			return k.get(t.defaultsWith(p, k.setting))
		}
		return k.get(builtIn)
	}
}

// defaultsWith returns the built-in defaults for a topic with the replicas and the tier of t, and one setting of the preset.
func (t *Topic) defaultsWith(p Preset, setting string) *Topic {
	d := Defaults()
	if t.Tier.IsOn {
		d.SegmentTime = tieredSegmentTime
	}
	if value, isSet := p[setting]; isSet {
		_ = d.Set(setting, value) // the configuration has checked it
	}
	d.Replicas = t.Replicas
	d.MinInSync = p.MinInSync(t.Replicas)
	if t.MinInSync != 0 {
		d.CompleteInSync()
	}
	return &d
}

// applies reports whether the key has an effect on the topic. Kafka keeps the retention of a compacted topic for later.
func (k *kafkaKey) applies(t *Topic) bool {
	if k.isLocalLimit() {
		return t.Tier.IsOn
	}
	return k.setting != "" && (t.Cleanup != CleanupCompact || !strings.HasPrefix(k.name, "retention."))
}

// kafkaStored returns the entries of t.Kafka that the settings agree with.
func (t *Topic) kafkaStored() map[string]string {
	all := make(map[string]string)
	stored, _ := url.ParseQuery(t.Kafka.Query) // readKafka has checked it
	for name, values := range stored {
		k, _ := findKafkaKey(name)
		if with := *t; k.applies(t) {
			if k.set(&with, values[0]); k.get(&with) != k.get(t) {
				continue
			}
		}
		all[name] = values[0]
	}
	return all
}

// kafkaSet returns the configurations that were set, under Kafka's names or as settings.
func (t *Topic) kafkaSet(p Preset) map[string]string {
	all := t.kafkaStored()
	defaultOf := t.kafkaDefaults(p)
	for i := range kafkaKeys {
		k := &kafkaKeys[i]
		if _, stored := all[k.name]; !stored && k.applies(t) && k.get(t) != defaultOf(k) {
			all[k.name] = k.get(t)
		}
	}
	return all
}

func (t *Topic) kafkaText() string {
	if t.Kafka.Query == "" {
		return ""
	}
	return encodeKafka(queryOf(t.kafkaStored()))
}

func queryOf(configs map[string]string) url.Values {
	query := url.Values{}
	for name, value := range configs {
		query.Set(name, value)
	}
	return query
}

func encodeKafka(query url.Values) string {
	return strings.ReplaceAll(query.Encode(), "%2C", ",")
}

// readKafka limits the size of the stored form, in which percent-encoding can make the text longer.
func readKafka(t *Topic, text string) bool {
	query, _ := url.ParseQuery(text) // parseKafka reports the error
	return len(encodeKafka(query)) <= kafkaBytesMax && parseKafka(t, text)
}

// parseKafka accepts any size, because earlier versions have stored values above the limit.
func parseKafka(t *Topic, text string) bool {
	query, err := url.ParseQuery(text)
	if err != nil {
		return false
	}
	for name, values := range query {
		k, fault := findKafkaKey(name)
		if fault != nil {
			return false
		}
		if value, fault := k.normalize(values[0]); fault != nil || value != values[0] || len(values) > 1 {
			return false
		}
	}
	t.Kafka = Kafka{text, parseTimeLimits(text)}
	return true
}

// KafkaOp is the kind of a KafkaChange, with the number that Kafka's protocol has for it.
type KafkaOp int8

// The kinds. The last two change the items of a list.
const (
	KafkaSet KafkaOp = iota
	KafkaDelete
	KafkaAppend
	KafkaSubtract
)

// KafkaChange changes one configuration.
type KafkaChange struct {
	Op          KafkaOp
	Name, Value string
}

// Setting returns the key of the setting that the configuration stands for, or "" if there is none.
func (c KafkaChange) Setting() string {
	k, err := findKafkaKey(c.Name)
	if err != nil {
		return ""
	}
	return k.setting
}

// String returns a short text for the audit log.
func (c KafkaChange) String() string {
	if c.Op == KafkaDelete {
		return "-" + errcode.Clip(c.Name)
	}
	return errcode.Clip(c.Name) + map[KafkaOp]string{KafkaAppend: "+", KafkaSubtract: "-"}[c.Op] + "=" + errcode.Clip(c.Value)
}

// ChangeKafka applies changes. With replace, all other configurations get their defaults; settings that Kafka lacks stay.
// So do tier and the retention of a stream, because an omission must not delete the history.
func (t *Topic) ChangeKafka(changes []KafkaChange, replace bool, p Preset) *errcode.Error {
	before, next := t.kafkaSet(p), make(map[string]string)
	if !replace {
		maps.Copy(next, before)
	} else if t.Tier.IsOn || p["tier"] == "on" {
		next[keyTier] = fmt.Sprint(t.Tier.IsOn)
	}
	for _, name := range []string{"cleanup.policy", "retention.ms", "retention.bytes"} {
		if value, isSet := before[name]; isSet && t.Stream != (Stream{}) {
			next[name] = value
		}
	}
	for _, c := range changes {
		if err := c.apply(t, next, p); err != nil {
			return err
		}
	}
	text := encodeKafka(queryOf(next))
	if len(text) > kafkaBytesMax {
		return errcode.New(errcode.BadSetting, fmt.Sprintf("the configurations of a topic have at most %d bytes together", kafkaBytesMax),
			"leave out those without an effect")
	}
	was := *t
	for i := range kafkaKeys {
		k := &kafkaKeys[i]
		value, isSet := next[k.name]
		switch {
		case !k.applies(t), k.applies(&was) && value == before[k.name]: // a setting may be more exact than its configuration
		case !isSet && k.setting == "min.insync":
			t.MinInSync = p.MinInSync(t.Replicas) // the built-in default changes with the replicas
		default:
			k.set(t, cmp.Or(value, k.defaultFor(t, p)))
		}
	}
	t.Kafka = Kafka{text, parseTimeLimits(text)}
	t.noteCompaction()
	return nil
}

func (c KafkaChange) apply(t *Topic, configs map[string]string, p Preset) (err *errcode.Error) {
	k, err := findKafkaKey(c.Name)
	switch {
	case c.Op == KafkaDelete: // as in Kafka, also of an unknown key
		delete(configs, c.Name)
		return nil
	case err != nil:
		return err
	case c.Op != KafkaSet && k.kind != KafkaList:
		return errcode.New(errcode.BadSetting, k.name+" is not a list, so it has no items to append or subtract", "set it")
	case c.Op == KafkaAppend:
		c.Value = cmp.Or(configs[k.name], k.defaultFor(t, p)) + "," + c.Value
	case c.Op == KafkaSubtract:
		gone := items(c.Value)
		c.Value = strings.Join(slices.DeleteFunc(items(cmp.Or(configs[k.name], k.defaultFor(t, p))),
			func(item string) bool { return slices.Contains(gone, item) }), ",")
	}
	configs[k.name], err = k.normalize(c.Value)
	return err
}

func findKafkaKey(name string) (*kafkaKey, *errcode.Error) {
	if i := slices.IndexFunc(kafkaKeys, func(k kafkaKey) bool { return k.name == name }); i >= 0 {
		return &kafkaKeys[i], nil
	}
	return nil, errcode.New(errcode.BadSetting, fmt.Sprintf("the configuration %q is unknown", errcode.Clip(name)),
		"use a topic configuration that Apache Kafka supports")
}

// items splits a list, and leaves out empty and repeated items. It stops when they cannot be stored any more.
func items(list string) (all []string) {
	for item := range strings.SplitSeq(list, ",") {
		if item = strings.TrimSpace(item); item != "" && !slices.Contains(all, item) {
			all = append(all, item)
		}
		if len(all) > kafkaBytesMax/2 {
			break
		}
	}
	return all
}

// normalize checks a value, and returns it as Kafka would show it.
func (k *kafkaKey) normalize(given string) (string, *errcode.Error) {
	value, hint := strings.TrimSpace(given), ""
	switch k.kind {
	case KafkaInt, KafkaLong:
		most := int64(math.MaxInt64)
		if k.kind == KafkaInt {
			most = math.MaxInt32
		}
		n, err := strconv.ParseInt(value, 10, 64)
		if value = fmt.Sprint(n); err != nil || n < k.min || n > most {
			hint = fmt.Sprintf("choose a whole number from %d to %d", k.min, most)
		}
	case KafkaDouble:
		if f, err := strconv.ParseFloat(value, 64); err != nil || !(f >= 0 && f <= 1) {
			hint = "choose a number from 0 to 1"
		}
	case KafkaBoolean:
		if value = strings.ToLower(value); value != "true" && value != "false" {
			hint = "choose true or false"
		}
	case KafkaList:
		value = strings.Join(items(value), ",")
	case KafkaString:
	}
	parts := []string{value}
	if k.kind == KafkaList {
		parts = strings.Split(value, ",")
	}
	if k.only != nil && slices.ContainsFunc(parts, func(part string) bool { return !slices.Contains(k.only, part) }) {
		if hint = "choose from " + strings.Join(k.only, ", "); k.why != "" {
			hint = k.why + "; leave it out"
		}
	}
	if hint != "" {
		return "", errcode.New(errcode.BadSetting, fmt.Sprintf("%s=%s is not allowed", k.name, errcode.Clip(given)), hint)
	}
	return value, nil
}
