package nats

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// idBytes is the length of the part of a topic's id that is used in message ids.
const idBytes = 8

// exported is a topic that a session exports.
type exported struct {
	// prefix begins its message ids. It contains the topic's id, because another topic of that name has the same offsets.
	prefix       string
	state        *bridging.Export // never nil
	aliases      []string         // of the bridge in the topic's records
	hasSchedules bool             // see isSchedule
}

// isEarly reports whether an earlier version of the bridge may have imported or exported a record.
func (t *exported) isEarly(r *trunkline.Record) bool {
	return int(r.Partition) < len(t.state.Ends) && r.Offset < t.state.Ends[r.Partition]
}

// idTag returns the part of a message id by which earlier versions distinguish the exports of one bridge.
func idTag(out *bridge.Export, earlier []bridge.Export) string {
	if !slices.ContainsFunc(earlier, func(e bridge.Export) bool {
		return e.Topic == out.Topic || strings.ContainsAny(e.Topic+out.Topic, "*>")
	}) {
		return ""
	}
	return fmt.Sprintf("-%08x", crc32.ChecksumIEEE([]byte(out.Subject)))
}

// mayBePublished reports whether an earlier version may have published a record before the state was stored.
func (t *exported) mayBePublished(r *trunkline.Record) bool {
	return r.Offset < t.state.EarlierEnd && t.isEarly(r)
}

// idOf returns the message id of a record. It names the export, because a stream that gets the record from two exports
// would drop the second message. A record that an earlier version may have published keeps the id from then.
func (s *exportSession) idOf(t *exported, r *trunkline.Record) string {
	return s.formatID(t, r, t.mayBePublished(r))
}

func (s *exportSession) formatID(t *exported, r *trunkline.Record, earlier bool) string {
	s.buf = append(s.buf[:0], t.prefix...)
	if earlier {
		s.buf = append(s.buf, s.idTag...)
	} else {
		s.buf = append(append(s.buf, '-'), s.states.name...)
	}
	s.buf = strconv.AppendInt(append(s.buf, '/'), int64(r.Partition), 10)
	s.buf = strconv.AppendInt(append(s.buf, '@'), int64(r.Offset), 10)
	if !earlier && t.hasDigest(r) {
		s.buf = strconv.AppendUint(append(s.buf, '-'), digestOf(r), 36)
	}
	return string(s.buf)
}

// hasDigest reports whether the id of a record has its digest. The time distinguishes a later record at an earlier offset.
func (t *exported) hasDigest(r *trunkline.Record) bool {
	d := t.state.Digests
	return d != nil && (int(r.Partition) >= len(d.Ends) || r.Offset >= d.Ends[r.Partition] || r.Timestamp.UnixMilli() > d.Milli)
}

// digestOf distinguishes a record from a lost one with the same offset.
func digestOf(r *trunkline.Record) uint64 {
	sum := crc32.Update(crc32.ChecksumIEEE(r.Key), crc32.IEEETable, r.Value)
	for i := range r.Headers {
		sum = crc32.Update(sum, crc32.IEEETable, r.Headers[i].Value)
	}
	return uint64(r.Timestamp.UnixMilli())<<32 | uint64(sum)
}

// prepareTopics stores the state of the export in the topics that lack it. This precedes the join, so only an earlier
// version can have left a group that has read such a topic.
func (s *exportSession) prepareTopics(ctx context.Context) (err error) {
	group := s.bridge.config.GroupName(s.out)
	s.states, _, err = s.bridge.openStates(ctx, s.client, bridge.DirectionExport, group)
	if err != nil {
		return err
	}
	var committed struct {
		Partitions []struct {
			Topic  string
			Offset trunkline.Offset
		}
	}
	err = ask(ctx, s.client, "COMMITTED "+group, nil, &committed)
	if err != nil && !errors.Is(err, trunkline.ErrNotFound) {
		return fmt.Errorf("read the committed offsets of group %s: %w", group, err)
	}
	earlierEnds := make(map[string]trunkline.Offset)
	for _, p := range committed.Partitions {
		earlierEnds[p.Topic] = max(earlierEnds[p.Topic], p.Offset+uncommittedMax)
	}
	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	m, err := s.client.Metadata(limited)
	if err != nil {
		return err
	}
	for _, t := range m.Topics {
		if t.Error != "" || t.IsKept || !address.Match(s.out.Topic, t.Name) {
			continue
		}
		_, err = s.ensureState(ctx, t.Name, earlierEnds[t.Name])
		if err != nil && !errors.Is(err, trunkline.ErrNotAllowed) { // the group gets no records of such a topic
			return err
		}
	}
	return nil
}

func (s *exportSession) ensureState(ctx context.Context, topic string, earlierEnd trunkline.Offset) (bridging.State, error) {
	state, err := s.states.load(ctx, topic)
	if state.Mirror != "" { // the source may export the same records
		return state, fmt.Errorf("topic %s is not exported while it is the read-only copy of mirror %s", topic, state.Mirror)
	}
	isComplete := state.Export != nil && state.Export.Digests != nil
	if err != nil || isComplete {
		return state, err
	}
	if len(state.Clusters) > 0 { // a restored topic has another id
		earlierEnd = 0
	}
	next := &bridging.Export{EarlierEnd: earlierEnd, Digests: new(bridging.Digests)}
	return s.states.store(ctx, topic, &state, bridging.Flow{Export: next})
}

// topic describes a topic, unless that was done since the last assignment.
func (s *exportSession) topic(ctx context.Context, name string) (*exported, error) {
	stale := s.reassigned.Swap(false)
	if stale { // a topic may have been created again
		clear(s.topics)
	}
	if t := s.topics[name]; t != nil {
		return t, nil
	}
	t := new(exported)
	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	m, err := s.client.Metadata(limited, name)
	if err != nil {
		return nil, err
	}
	id := m.Topics[0].ID
	if id == "" {
		return nil, errReplaced(name)
	}
	state, err := s.ensureState(ctx, name, 0)
	if err != nil {
		return nil, err
	}
	if state.Export.Origin != "" {
		id = state.Export.Origin
	}
	t.prefix = name + "-" + id[:min(len(id), idBytes)]
	t.state = state.Export
	t.aliases = s.bridge.aliases(s.self, state.Clusters)
	s.topics[name] = t
	return t, nil
}

// isSchedule reports whether a record is a schedule. Only its due messages are exported, which are records of their own.
func (s *exportSession) isSchedule(ctx context.Context, t *exported, r *trunkline.Record) (bool, error) {
	isStamped := headerOf(r, "Nats-Schedule-Author") != ""
	if !isStamped || headerOf(r, "Nats-Schedule") == "" {
		return false, nil
	}
	if t.hasSchedules {
		return true, nil
	}
	state, err := s.states.load(ctx, r.Topic) // in other topics the headers are data, and a stream can allow schedules at any time
	t.hasSchedules = state.Schedules
	return t.hasSchedules, err
}

// pathOf returns the path of a record, or "" if a client has copied it from another one.
func (t *exported) pathOf(r *trunkline.Record) string {
	path := headerOf(r, headerPath)
	lacksSeal := sealOf(path) == "" && placeOf(path, t.aliases...) != "" && !t.isEarly(r) // this version seals its records
	if lacksSeal || isCopy(r, path) {
		return ""
	}
	return path
}
