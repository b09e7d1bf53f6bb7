package setting

import (
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Preset has the values of topics.defaults by the keys of their settings, in the form that Topic.Set accepts. They
// replace the built-in defaults. It is immutable, and may be nil.
type Preset map[string]string

// Without returns the defaults of all other settings.
func (p Preset) Without(keys ...string) Preset {
	rest := maps.Clone(p)
	maps.DeleteFunc(rest, func(key, _ string) bool { return slices.Contains(keys, key) })
	return rest
}

// Replicas returns the default of replicas, or 0 if there is none.
func (p Preset) Replicas() int { return int(number(p["replicas"])) }

// MessageBytes returns the default of message.bytes.
func (p Preset) MessageBytes() int {
	t := Defaults()
	if value, ok := p["message.bytes"]; ok {
		_ = t.Set("message.bytes", value) // the configuration has checked it
	}
	return t.MessageBytes
}

// MinInSync returns the default of min.insync for a topic with so many replicas, or 0 if there is none.
func (p Preset) MinInSync(replicas int) int { return min(int(number(p["min.insync"])), replicas) }

// Fill returns t with the defaults of the settings that are not among the given keys. It leaves out a default that
// contradicts the given settings. It also leaves out replicas and min.insync, which depend on the cluster.
func (p Preset) Fill(t Topic, given []string) Topic {
	open := p.Without(given...).Without("replicas", "min.insync").Without(elsewhere...)
	if open["tier"] == "on" && !t.UsesCompaction && !t.forbidsUploads() { // first, because it decides about other defaults
		t.Tier.IsOn = true
	}
	for _, key := range slices.Sorted(maps.Keys(open.Without("tier"))) { // cleanup comes before the retention that it resets
		next := t
		_ = next.Set(key, open[key]) // the configuration has checked it
		if key == "cleanup" {
			next.keepRetention(&t, given)
		}
		if next.CheckCleanup() == nil && next.CheckTier() == nil {
			t = next
		}
	}
	if t.Tier.IsOn {
		t.CompleteTier(p, given)
	}
	return t
}

// keepRetention restores the given limits after cleanup=compact has reset them, and lets them apply.
func (t *Topic) keepRetention(before *Topic, given []string) {
	if slices.Contains(given, "retention.time") {
		t.RetentionTime = before.RetentionTime
	}
	if slices.Contains(given, "retention.bytes") {
		t.RetentionBytes = before.RetentionBytes
	}
	if t.IsCompacted() && (t.RetentionTime != 0 || t.RetentionBytes >= 0) {
		t.Cleanup = CleanupBoth
	}
}

// Check returns an error if the defaults contradict each other.
func (p Preset) Check() error {
	t, err := Parse(p.Without(elsewhere...))
	if err != nil {
		return err
	}
	if err := t.CheckCleanup(); err != nil {
		return err
	}
	if t.Tier.IsOn && t.IsCompacted() {
		return t.CheckTier()
	}
	if p.Replicas() == 0 {
		return nil
	}
	return t.CheckReplicas()
}

// FixDefaultReplicas is the hint of TooManyDefaultReplicas. It distinguishes that error from others with its code.
const FixDefaultReplicas = "add brokers, lower topics.defaults.replicas, or create the topic with fewer replicas"

// TooManyDefaultReplicas returns the refusal of a new topic. It is retriable, because brokers may be about to join.
func TooManyDefaultReplicas(replicas, brokers int) *errcode.Error {
	what := fmt.Sprintf("topics.defaults.replicas is %d, and the cluster has brokers for only %d", replicas, brokers)
	return errcode.New(errcode.MetadataUnavailable, what, FixDefaultReplicas)
}
