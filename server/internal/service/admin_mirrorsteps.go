package service

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// mirrorStepTimeout limits a request from the process of a mirror.
const mirrorStepTimeout = 30 * time.Second

// mirrorStep decodes the body of a step, and calls its handler.
func mirrorStep[B, A any](ctx context.Context, r *request.Restore, handle func(context.Context, B) (A, *errcode.Error)) (any, *errcode.Error) {
	var body B
	if fault := r.Decode(&body); fault != nil {
		return nil, fault
	}
	ctx, cancel := context.WithTimeout(ctx, mirrorStepTimeout)
	defer cancel()
	return handle(ctx, body)
}

func (a backupAdmin) mirroredTopics(ctx context.Context, name string) ([]mirroring.Copy, *errcode.Error) {
	all, err := a.broker.Mirrors().Copies(ctx, name)
	return all, metadataError(err)
}

func (a backupAdmin) mirrorTopic(ctx context.Context, r mirroring.Topic) (mirroring.Copy, *errcode.Error) {
	set, fault := a.restoredSettings(&backup.RestoreTopic{Topic: backup.Topic{Name: r.Name, Settings: r.Settings}})
	if fault != nil {
		return mirroring.Copy{}, fault
	}
	result, err := a.broker.Mirrors().Put(ctx, &r, set)
	if err == nil { // the mirror repeats a refused request in every round
		a.audit("RESTORE "+mirroring.StepTopic+" "+r.Name, nil)
	}
	return result, metadataError(err)
}

func (a backupAdmin) mirrorRemoval(ctx context.Context, r mirroring.Removal) (string, *errcode.Error) {
	return "", metadataError(a.broker.Mirrors().Remove(ctx, &r))
}

func (a backupAdmin) mirrorGroup(ctx context.Context, r mirroring.Replacement) (string, *errcode.Error) {
	fault := a.svc.opt.Groups.Replace(ctx, r)
	if fault == nil && r.IsDeleted {
		a.audit("RESTORE "+mirroring.StepReplace+" "+errcode.Clip(r.Name)+" deleted=true", nil)
	}
	return "", fault
}

func (a backupAdmin) mirrorUser(ctx context.Context, r mirroring.UserChange) (string, *errcode.Error) {
	if fault := access.CheckHolder(r.Name); fault != nil || r.User != nil && r.User.Name != r.Name {
		return "", cmp.Or(fault, errcode.New(errcode.BadArgs, "the user has another name", "leave this request to mirrors"))
	}
	defer a.svc.applyUsers()
	fault := a.broker.Users().Change(ctx, r.Name, func(newest *access.Set) (*access.User, *errcode.Error) {
		present := ""
		if u := newest.Holder(r.Name); u != nil {
			present = u.Reference()
		}
		switch {
		case !a.broker.Links().Follows(r.Mirror) || newest.IsEmpty():
			return nil, broker.ErrNotFollowing(r.Mirror)
		case present != r.Replaces:
			return nil, errcode.New(errcode.MetadataUnavailable, "user "+r.Name+" has just been changed here", "try again")
		}
		return r.User, nil
	})
	if fault == nil { // the mirror repeats a refused request in every round
		a.audit(fmt.Sprintf("RESTORE %s %s deleted=%t", mirroring.StepUser, r.Name, r.User == nil), nil)
	}
	return "", fault
}

func (a backupAdmin) mirrorLink(ctx context.Context, r mirroring.LinkChange) (string, *errcode.Error) {
	if r.Finishes {
		return "", metadataError(mirrorAdmin(a).finish(ctx, r.Mirror, r.Link.State))
	}
	return "", metadataError(a.broker.Links().Change(ctx, r.Mirror, func(l *switchover.Link) *errcode.Error {
		if !reflect.DeepEqual(*l, r.Before) {
			return errcode.New(errcode.MetadataUnavailable, "the role of this cluster has just changed", "try again")
		}
		*l = r.Link
		return nil
	}))
}

// MirrorConfigPrefix begins the topic configurations that a client gets only if it asks for them by name.
const MirrorConfigPrefix = mirroring.ConfigPrefix

// IsMirroredAsStream reports whether a topic needs a mirror with nats instead of kafka. A topic that JetStream's API has
// only updated keeps its mirror until it has limits or deleted messages.
func IsMirroredAsStream(t *broker.Topic) bool {
	s := &t.Set.Stream
	return !s.Created.IsZero() || t.Set.IsExact() || s.HasLimits() || s.Config.Schedules
}

// EndForMirrors returns the offset that a complete copy must reach, and whether an open transaction keeps readers below it.
func EndForMirrors(p *commitlog.Partition) (end record.Offset, isWithheld bool) {
	end = p.HighWatermark()
	return end, p.ReadBound() < end
}

// configsForMirrors returns the topic properties that Kafka lacks. A mirror of this cluster needs them.
func configsForMirrors(t *broker.Topic) []setting.KafkaConfig {
	isStream := IsMirroredAsStream(t)
	forPartitioner := t.Set.Partitioner.Stored()
	if len(forPartitioner) > math.MaxInt16 { // the limit of a string in Kafka's protocol
		forPartitioner = mirroring.TooLarge
	}
	return []setting.KafkaConfig{
		{Name: mirroring.ConfigPartitionerSettings, Value: forPartitioner, Type: setting.KafkaString},
		{Name: mirroring.ConfigStream, Value: strconv.FormatBool(isStream), Type: setting.KafkaBoolean},
		{Name: mirroring.ConfigUpdated, Value: strconv.FormatBool(len(t.Meta.Stream) > 0 && !isStream), Type: setting.KafkaBoolean},
		{Name: mirroring.ConfigPartitioner, Value: t.Meta.Plan.By(), Type: setting.KafkaString},
		{Name: mirroring.ConfigSubjects, Value: t.Set.Subjects, Type: setting.KafkaList},
		{Name: mirroring.ConfigWindow, Value: t.Set.DuplicateWindowText(), Type: setting.KafkaString},
	}
}
