package streams

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/service/sourcing"
	"github.com/trunkline-mq/trunkline/server/internal/transform"
)

// JetStream's error codes for sources.
const (
	codeSourceFailed      = 10045
	codeSourceSize        = 10046
	codeSourceTwice       = 10140
	codeSourceName        = 10141
	codeSourceFilters     = 10144
	codeSourceSubject     = 10145
	codeSourceDestination = 10146
	codeSourceOverlap     = 10147
	codeSourceSchedules   = 10187
)

// checkSources refuses sources that are wrong whatever their origins are.
func (c *StreamConfig) checkSources() *Fault {
	switch {
	case len(c.Sources) == 0:
		return nil
	case c.AllowSchedules:
		return newFault(400, codeSourceSchedules, "stream source can not also schedule messages")
	case c.partitions() > 1:
		return Refused("sources on a stream with several partitions are", "leave "+partitionsKey+" out")
	}
	keys := make(map[string]bool)
	for _, s := range c.Sources {
		key := s.Key()
		switch {
		case address.ValidTopic(s.Name) != nil:
			return newFault(400, codeSourceName, "sourced stream name is invalid")
		case keys[key]:
			return newFault(400, codeSourceTwice, "duplicate source configuration detected")
		case s.Filter != "" && len(s.Transforms) > 0:
			return newFault(400, codeSourceFilters, "source with multiple subject transforms cannot also have a single subject filter")
		}
		if fault := checkSelection(s.Selection()); fault != nil {
			return fault
		}
		keys[key] = true
	}
	return nil
}

// checkSelection allows filters that overlap in part, as nats-server does. The first matching transform applies.
func checkSelection(all []setting.Transform) *Fault {
	for _, t := range all {
		switch _, err := transform.New(t.Source, t.Destination); {
		case errors.Is(err, transform.ErrSource):
			return newFault(400, codeSourceSubject, "source transform source: "+err.Error())
		case err != nil:
			return newFault(400, codeSourceDestination, "source transform: "+err.Error())
		}
	}
	for i, t := range all {
		for j, other := range all {
			if i != j && sourcing.Covers(cmp.Or(other.Source, ">"), cmp.Or(t.Source, ">")) {
				return newFault(400, codeSourceOverlap, "source filters can not overlap")
			}
		}
	}
	return nil
}

// checkOrigins refuses the origins that exist and cannot be copied. A source waits for a missing origin.
func (s *Service) checkOrigins(c *StreamConfig) *Fault {
	for _, source := range c.Sources {
		origin := s.broker.Topics().LookupFolded(source.Name)
		if origin == nil {
			continue
		}
		if err := sourcing.OriginRefusal(&source, origin); err != nil {
			return newFault(400, codeInvalidConfig, err.Text())
		}
		if strings.HasPrefix(c.Name, "KV_") && c.MaxMsgsPer > 0 && !origin.IsRecording() {
			return Refused("a topic without subjects as the origin of a key-value store is",
				"all its records would get one key, so write them to the store with their record keys instead")
		}
		if c.MaxMsgSize > 0 && c.MaxMsgSize < stored(origin).Config.MaxMsgSize {
			return newFault(400, codeSourceSize, "stream source must have max message size >= target")
		}
	}
	return faultOf(sourcing.SizeRefusal(s.broker.Topics(), c.Sources))
}

// keptMigrated returns the migrated sources that an update has neither removed nor given a new start.
func keptMigrated(keys []string, before, next []setting.Source) []string {
	startOf := func(all []setting.Source, key string) (sequence uint64, at time.Time, ok bool) {
		i := slices.IndexFunc(all, func(s setting.Source) bool { return s.Key() == key })
		if i < 0 {
			return 0, at, false
		}
		if all[i].StartTime != nil {
			at = *all[i].StartTime
		}
		return all[i].StartSeq, at, true
	}
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		oldSequence, oldTime, _ := startOf(before, key)
		sequence, at, stays := startOf(next, key)
		hasStart := sequence > 0 || !at.IsZero()
		return !stays || hasStart && (sequence != oldSequence || !at.Equal(oldTime))
	})
}

// SourceInfo describes a source of a stream.
type SourceInfo struct {
	Name       string              `json:"name"`
	Lag        int64               `json:"lag"`
	Active     time.Duration       `json:"active"` // since the source last worked; -1: it does not run
	Error      *Fault              `json:"error,omitempty"`
	Filter     string              `json:"filter_subject,omitempty"`
	Transforms []setting.Transform `json:"subject_transforms,omitempty"`
	// JetStream does not have these. See bridging.Source.
	Missed  int64 `json:"missed,omitempty"`
	Rewinds int64 `json:"rewinds,omitempty"`
}

func (s *Service) describeSources(ctx context.Context, t *broker.Topic) (all []SourceInfo) {
	if !t.Set.Stream.HasSources() {
		return nil
	}
	begin := time.Now()
	for _, status := range s.role.opt.Service.Sources().Status(ctx, t) {
		c := &status.Source
		info := SourceInfo{Name: c.Name, Lag: status.Lag, Active: -1, Filter: c.Filter, Transforms: c.Transforms}
		info.Missed = status.Missed
		info.Rewinds = status.Rewinds
		if status.IsRunning {
			info.Active = status.Waited + time.Since(begin)
		}
		if texts := slices.DeleteFunc([]string{status.Error, status.Gap}, func(text string) bool { return text == "" }); len(texts) > 0 {
			info.Error = newFault(500, codeSourceFailed, strings.Join(texts, "; "))
		}
		all = append(all, info)
	}
	return all
}
