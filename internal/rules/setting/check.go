package setting

import (
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/patterntree"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// NoCluster returns the error for several replicas on a server that is alone.
func NoCluster() *errcode.Error {
	return errcode.New(errcode.BadSetting, "this server is not part of a cluster, so a topic can have only one replica",
		"leave replicas out, or try trunkline cluster up")
}

// TooFewBrokers returns the error for more replicas than the n brokers of a cluster.
func TooFewBrokers(n int) *errcode.Error {
	return errcode.New(errcode.BadSetting, fmt.Sprintf("each replica needs a broker of its own, and the cluster has %d", n),
		fmt.Sprintf("choose at most replicas=%d, or add brokers", n))
}

// OneReplicaUnchosen returns the error for a new topic of a cluster that would silently get one replica because of its store.
func OneReplicaUnchosen(store string) *errcode.Error {
	return errcode.New(errcode.BadSetting, "the store "+store+" supports only one replica, so the topic would not survive the loss of its broker",
		"accept that with replicas=1 or topics.defaults.replicas, or choose storage=filelog")
}

// NameRecorded returns the error for a new topic whose name matches a pattern that the topic recorder records.
func NameRecorded(name, recorder, pattern string) *errcode.Error {
	return errcode.New(errcode.NameCollision, fmt.Sprintf("the subject %s is recorded by topic %s (%s)", name, recorder, pattern),
		"publish to the subject, or choose another name")
}

// CheckReplicas returns an error if min.insync cannot be reached. With a single replica it resets the setting, as Text
// and Parse would.
func (t *Topic) CheckReplicas() error {
	if t.MinInSync > t.Replicas {
		return errcode.New(errcode.BadSetting, fmt.Sprintf("min.insync=%d is more than replicas=%d", t.MinInSync, t.Replicas),
			"lower min.insync, or add replicas")
	}
	if t.Replicas == 1 {
		t.MinInSync = 0
	}
	return nil
}

// CompleteInSync sets the default of min.insync for two replicas, which is both. It is stored as a value, because the
// topics that have two replicas and no value are those of earlier releases, and must keep working with one broker.
func (t *Topic) CompleteInSync() {
	if t.Replicas == 2 && t.MinInSync == 0 {
		t.MinInSync = 2
	}
}

// AdaptInSync makes the default of min.insync follow a change of the settings. given has the keys that the change names.
func (t *Topic) AdaptInSync(before *Topic, given []string) {
	wasPair := before.Replicas == 2
	keepsBoth := wasPair && before.MinInSync == 2 && t.MinInSync == 2 && !slices.Contains(given, "min.insync")
	if keepsBoth {
		t.MinInSync = 0
	}
	if !wasPair || before.MinInSync != 0 {
		t.CompleteInSync()
	}
}

// CheckChange returns an error if the topic with this name cannot get the settings t after it had others. Subscriptions to
// the name of a topic without subjects read its log, and those to recorded subjects are live. So a topic cannot change
// from one to the other.
func (t *Topic) CheckChange(name string, before *Topic) error {
	switch {
	case !t.IsRecording() && before.IsRecording():
		return errcode.New(errcode.BadSetting, fmt.Sprintf("topic %s records subjects and must keep at least one", name),
			"name the subjects that it is to record")
	case t.IsRecording() && !before.IsRecording():
		return errcode.New(errcode.BadSetting, fmt.Sprintf("topic %s was created without subjects", name), "create another topic with subjects=")
	}
	return nil
}

// CheckSubjects returns an error if t would record a subject that belongs to another topic, which has this name.
func (t *Topic) CheckSubjects(name string, other *Topic) error {
	var theirs patterntree.Tree[string]
	for _, p := range other.Patterns() {
		theirs.Add(p, p)
	}
	overlapping := make(map[string]bool)
	for _, p := range t.Patterns() {
		if !other.IsRecording() && address.Records(p, name) {
			return errcode.New(errcode.NameCollision, fmt.Sprintf("%s is a topic of its own, which %s would match", name, p),
				"choose other subjects, or delete that topic")
		}
		theirs.Collect(p, overlapping)
		if len(overlapping) > 0 {
			first := slices.Min(slices.Collect(maps.Keys(overlapping)))
			return errcode.New(errcode.NameCollision, fmt.Sprintf("topic %s records %s, which overlaps with %s", name, first, p), "choose other subjects")
		}
	}
	return nil
}
