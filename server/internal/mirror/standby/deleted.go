package standby

import (
	"context"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
)

// presence is the state of the source topic of a copy.
type presence int

const (
	topicExists  presence = iota // or the copy is from another cluster
	topicDeleted                 // the copy becomes inactive
	topicMissing                 // the source lacks it for an unknown reason
	topicLost                    // the source has gone back in time
)

// followTopicDeletions marks the copies of deleted topics, and lets new source topics take their names.
func (s *standby) followTopicDeletions(ctx context.Context, topics []*mirror.Topic) error {
	if !s.isFollowing() {
		return nil
	}
	for _, t := range topics {
		if !t.Local.State.IsReadOnly() {
			continue
		}
		found, err := s.findSource(ctx, t)
		if err != nil {
			return fmt.Errorf("ask whether topic %s was deleted: %w", t.Local.Name, err)
		}
		if found == topicLost {
			return s.stop(ctx, fmt.Sprintf("the source lacks topic %s, and has not deleted it", t.Local.Name))
		}
		t.IsMissing = found == topicMissing
		state := t.Local.State
		state.IsDeleted = found == topicDeleted
		if state.IsDeleted != t.Local.State.IsDeleted {
			if err := t.Store(ctx, state); err != nil {
				t.Warnings = append(t.Warnings, "its deletion is not stored yet: "+err.Error())
			}
		}
		if t.Local.State.YieldsName() && t.Source.IsOther(&t.Local) { // the creation of the new copy renames the kept one
			successor := mirror.Topic{Target: t.Target, IsSelected: t.IsSelected}
			successor.BeginCheck(mirroring.Copy{Name: t.Local.Name}, t.Source, t.Checked)
			*t = successor
		}
	}
	return nil
}

// findSource asks the source only about a topic that has vanished from its view.
func (s *standby) findSource(ctx context.Context, t *mirror.Topic) (presence, error) {
	state := &t.Local.State
	id, isFromSource := strings.CutPrefix(state.Source, s.source.Cluster.ID+"/")
	switch from := s.source.topics[id]; {
	case from != nil && !from.Copy.IsKept:
		return topicExists, nil
	case from != nil, state.IsDeleted:
		return topicDeleted, nil
	case !isFromSource, state.IsKept():
		return topicExists, nil
	case !s.source.Cluster.TracksTopics: // the mark is removed if the topic appears again
		return topicDeleted, nil
	}
	d, err := s.askAboutDeletion(ctx, backup.DeletedTopic, t.Local.Name, id)
	return presenceOf(d, state.IsTracked, s.link.SeenMilli), err
}

// presenceOf interprets the source's answer. At the time seenMilli, the source had all copied topics.
func presenceOf(d backup.Deletion, isTracked bool, seenMilli int64) presence {
	switch {
	case d.Exists:
		return topicExists
	case d.IsRecorded, !isTracked:
		return topicDeleted
	case d.ForgottenMilli < seenMilli:
		return topicLost
	}
	return topicMissing
}

func (s *standby) askAboutDeletion(ctx context.Context, kind, name, id string) (d backup.Deletion, _ error) {
	err := command(s.conns.command).ask(ctx, fmt.Sprintf("BACKUP DELETED %s %s %s", kind, name, id), &d)
	return d, err
}
