package standby

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// view is the state of a Trunkline cluster, as the results of BACKUP CHANGES add up to it. The standby has a view of its
// source, and one of its own cluster.
type view struct {
	backup.Changes // the last result, without its lists
	parts          []string
	topics         map[string]*viewedTopic // by id
	groups         map[string]*backup.ChangedGroup
	users          *access.Set
}

// viewedTopic is a topic of a view.
type viewedTopic struct {
	backup.ChangedTopic
	logs map[partition.ID]*backup.ChangedLog // a changed log gets a new value; with an error, it keeps its other fields
	// described has the logs that have had a description without an error.
	described map[partition.ID]bool
}

// allParts asks for the whole state.
var allParts = []string{backup.PartTopics, backup.PartLogs, backup.PartGroups, backup.PartUsers}

// poll applies the next changes. If there are none, it waits for them.
func (v *view) poll(ctx context.Context, send command, parts []string, confirms bool, wait time.Duration) error {
	words := slices.Concat([]string{"BACKUP CHANGES", fmt.Sprint(v.Number)}, parts, []string{"wait=" + wait.String()})
	if confirms {
		words = append(words, "confirm")
	}
	var changes backup.Changes
	v.Number = 0 // after a failure, the next result is a full one
	if err := send.ask(ctx, strings.Join(words, " "), &changes); err != nil {
		return err
	}
	v.parts = parts
	return v.apply(changes)
}

func (v *view) apply(c backup.Changes) error {
	if c.IsFull {
		v.topics = make(map[string]*viewedTopic)
		v.groups = make(map[string]*backup.ChangedGroup)
		v.users = nil
	}
	for _, changed := range c.Topics {
		t := v.topics[changed.ID]
		if t == nil {
			t = &viewedTopic{logs: make(map[partition.ID]*backup.ChangedLog), described: make(map[partition.ID]bool)}
			v.topics[changed.ID] = t
		}
		t.ChangedTopic = changed
	}
	for _, changed := range c.Logs {
		v.topics[changed.TopicID].setLog(changed)
	}
	for _, id := range c.GoneTopics {
		delete(v.topics, id)
	}
	for _, name := range c.GoneGroups {
		delete(v.groups, name)
	}
	for _, g := range c.Groups {
		v.groups[g.Name] = &g
	}
	if err := v.setUsers(c.Users); err != nil {
		return err
	}
	v.Changes = backup.Changes{
		Number: c.Number, Cluster: c.Cluster, IsConfirmed: c.IsConfirmed, Fence: c.Fence, FencePending: c.FencePending, GroupsError: c.GroupsError,
		Risks: c.Risks,
	}
	return nil
}

// setLog does nothing for a nil topic.
func (t *viewedTopic) setLog(l backup.ChangedLog) {
	if t == nil {
		return
	}
	if last := t.logs[l.Partition]; last != nil && l.Error != "" {
		failure := l.Error
		l = *last
		l.Error = failure
	} else if l.Error == "" {
		t.described[l.Partition] = true
	}
	t.logs[l.Partition] = &l
}

// log returns a description with an error if the partition has none yet.
func (t *viewedTopic) log(id partition.ID) *backup.ChangedLog {
	if l := t.logs[id]; l != nil {
		return l
	}
	return &backup.ChangedLog{Error: "the source has not described it yet"}
}

func (v *view) setUsers(texts []json.RawMessage) error {
	if texts == nil {
		return nil
	}
	all := make([]*access.User, len(texts))
	for i, text := range texts {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.DisallowUnknownFields() // such a field may restrict the user
		if err := decoder.Decode(&all[i]); err != nil {
			return fmt.Errorf("a user cannot be read: %w; upgrade this cluster", err)
		}
	}
	v.users = access.NewSet(all...)
	return nil
}

// byName returns the topics by their names. Of two topics with one name, the stored one counts, which has the error.
func (v *view) byName() map[string]*viewedTopic {
	all := make(map[string]*viewedTopic, len(v.topics))
	for _, t := range v.topics {
		if all[t.Name] == nil || t.Error != "" {
			all[t.Name] = t
		}
	}
	return all
}

// sourceID returns mirroring.State.Source for a topic. A mirror with the option kafka has the same value, so a mirror
// continues its copies when its option changes to trunkline.
func (v *view) sourceID(t *viewedTopic) string { return v.Cluster.ID + "/" + t.ID }
