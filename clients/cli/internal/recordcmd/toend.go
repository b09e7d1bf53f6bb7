package recordcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// allToTheEnd prints the records of several addresses in turn. It skips partitions that are offline and records that
// wait for an open transaction, and returns an error for them at the end.
func (p *printer) allToTheEnd(ctx context.Context, c *trunkline.Client, all []address.Address) error {
	for i, addr := range all {
		if err := p.toTheEnd(ctx, c, addr); err != nil || p.bounded && p.left <= 0 {
			p.positions.unreached = append(p.positions.unreached, all[i:]...)
			if skipped := offlineError(ctx, c, p.unread, p.unreadCause); skipped != nil {
				p.shell.Warn(skipped)
			}
			p.shell.NoteDelays(ctx, c, p.delays)
			return err
		}
	}
	return p.incomplete(ctx, c, p.unread, p.delays)
}

// incomplete returns the error for a read to the end that has left out partitions or delayed records, or nil.
func (p *printer) incomplete(ctx context.Context, c *trunkline.Client, offline []place, delays []words.Delay) error {
	if len(offline) > 0 || len(delays) == 0 {
		p.shell.NoteDelays(ctx, c, delays)
		return offlineError(ctx, c, offline, p.unreadCause)
	}
	return fmt.Errorf("the output is incomplete, so try again when the transaction has ended: %s", lookup.DelayNote(ctx, c, delays))
}

// toTheEnd prints the records below the current high watermarks, topic by topic and partition by partition.
func (p *printer) toTheEnd(ctx context.Context, c *trunkline.Client, addr address.Address) error {
	names := []string{string(addr.Topic)}
	if strings.ContainsAny(names[0], "*>") {
		all, err := c.Topics(ctx)
		if err != nil {
			return err
		}
		names = names[:0]
		for _, t := range all {
			if covers(string(addr.Topic), t.Name) && !t.IsKept {
				names = append(names, t.Name)
			}
		}
		slices.Sort(names)
		if len(names) == 0 && lookup.AreRecorded(all, string(addr.Topic)) {
			names = append(names, string(addr.Topic))
		}
		if len(names) == 0 {
			return &trunkline.ServerError{Code: errcode.UnknownTopic, Text: fmt.Sprintf("no topic matches %s; trunkline topic ls lists them", addr.Topic)}
		}
	}
	bare := addr.Position.Kind == address.None
	for i, name := range names {
		from := addr
		from.Topic = []byte(name)
		if bare {
			from.Position.Kind = address.Latest
		}
		if more, err := p.topicToTheEnd(ctx, c, from); err != nil || !more {
			for _, later := range names[i:] {
				from.Topic = []byte(later)
				p.positions.unreached = append(p.positions.unreached, from)
			}
			return err
		}
	}
	if bare {
		p.shell.Note("trunkline: %s begins at its end unless it has a position; add @earliest to read what is there", addr)
	}
	return nil
}

// recordedTopic describes the topic that records a subject or a pattern. It has the subject's name, so that reads of
// its partitions return only records of the subject.
func recordedTopic(ctx context.Context, c *trunkline.Client, subject string) (*trunkline.Topic, error) {
	list, err := c.Offsets(ctx, subject+"@latest")
	topic := &trunkline.Topic{Name: subject}
	for _, at := range list {
		p := trunkline.Partition{Partition: at.Partition, Error: at.Error}
		if at.Error == "" {
			p.Log = &trunkline.Log{Start: at.LogStart, HighWatermark: at.HighWatermark, Delayed: at.Delayed}
		}
		topic.Partitions = append(topic.Partitions, p)
	}
	return topic, err
}

// covers reports whether a pattern, * for one token and > for the rest, covers a name.
func covers(pattern, name string) bool {
	tokens := strings.Split(pattern, ".")
	names := strings.Split(name, ".")
	for i, t := range tokens {
		switch {
		case t == ">" && i == len(tokens)-1:
			return len(names) > i
		case i >= len(names), t != "*" && t != names[i]:
			return false
		}
	}
	return len(tokens) == len(names)
}

// describe describes a topic, or else a recorded subject.
func describe(ctx context.Context, c *trunkline.Client, name string) (*trunkline.Topic, error) {
	topic, err := lookup.TopicInfo(ctx, c, name)
	if errors.Is(err, trunkline.ErrNotFound) {
		if recorded, fault := recordedTopic(ctx, c, name); fault == nil {
			return recorded, nil
		}
	}
	return topic, err
}

// delayedEnds returns the offsets up to which a read of addr needs records that wait for an open transaction now. ends
// is the result of printer.ends.
func (p *printer) delayedEnds(topic *trunkline.Topic, addr address.Address, ends map[partition.ID]trunkline.Offset) map[partition.ID]trunkline.Offset {
	needed := make(map[partition.ID]trunkline.Offset)
	for _, part := range topic.Partitions {
		isRead := addr.Position.Kind != address.Latest && (addr.Partition == partition.None || addr.Partition == part.Partition)
		if !isRead || lookup.IsOffline(&part) || part.Log == nil || part.Delayed == 0 {
			continue
		}
		stored := part.HighWatermark + trunkline.Offset(part.Delayed)
		// The server resolves other positions than offsets only up to the transaction.
		if end, ok := ends[part.Partition]; ok && (p.end.Kind == address.Offset || end < part.HighWatermark) {
			stored = min(stored, end)
		}
		if stored > part.HighWatermark && (addr.Position.Kind != address.Offset || trunkline.Offset(addr.Position.N) < stored) {
			needed[part.Partition] = stored
		}
	}
	return needed
}

func (p *printer) topicToTheEnd(ctx context.Context, c *trunkline.Client, addr address.Address) (more bool, err error) {
	look := func() (*trunkline.Topic, error) { return describe(ctx, c, string(addr.Topic)) }
	topic, err := look()
	if err != nil {
		return false, err
	}
	ends, err := p.ends(ctx, c, topic)
	if err != nil {
		return false, err
	}
	needed := p.delayedEnds(topic, addr, ends)
	if len(needed) > 0 && len(p.delays) == 0 { // after one wait in vain, the output is incomplete anyway
		if topic, err = lookup.AwaitReadable(ctx, topic, needed, look); err != nil {
			return false, err
		}
		if ends, err = p.ends(ctx, c, topic); err != nil {
			return false, err
		}
	}
	p.delays = append(p.delays, lookup.Unreadable(topic, needed)...)
	first := addr.Partition
	last := addr.Partition
	if addr.Partition == partition.None {
		first = 0
		last = partition.ID(len(topic.Partitions) - 1)
	}
	for id := first; id <= last; id++ {
		if id < partition.ID(len(topic.Partitions)) && lookup.IsOffline(&topic.Partitions[id]) {
			p.skipOffline(addr, &topic.Partitions[id])
			continue
		}
		part, err := lookup.Partition(topic, id)
		if err != nil {
			return false, err
		}
		from := addr
		log := *part.Log
		from.Partition = id
		if end, ok := ends[id]; ok {
			log.HighWatermark = min(log.HighWatermark, end)
		}
		more, err := p.until(ctx, c, from, &log)
		if isUnavailable(ctx, err) { // since a moment ago, or only its old records
			p.unreadCause = err
			p.skipOffline(addr, part)
			continue
		}
		if err != nil || !more {
			for ; from.Partition <= last; from.Partition++ {
				p.positions.unreached = append(p.positions.unreached, from)
			}
			return more, err
		}
	}
	return true, nil
}

// ends returns the offsets at which --until ends the partitions of a topic, or nil without --until.
func (p *printer) ends(ctx context.Context, c *trunkline.Client, topic *trunkline.Topic) (map[partition.ID]trunkline.Offset, error) {
	if p.end == nil {
		return nil, nil
	}
	ends := make(map[partition.ID]trunkline.Offset)
	if p.end.Kind == address.Offset {
		for id := range topic.Partitions {
			ends[partition.ID(id)] = trunkline.Offset(p.end.N)
		}
		return ends, nil
	}
	at := address.Address{Topic: []byte(topic.Name), Partition: partition.None, Position: *p.end}
	list, err := c.Offsets(ctx, at.String())
	for _, at := range list {
		if at.Offset >= 0 {
			ends[at.Partition] = at.Offset
		} else if int(at.Partition) < len(topic.Partitions) && !lookup.IsOffline(&topic.Partitions[at.Partition]) {
			text := fmt.Sprintf("the end for --until cannot be found in %s/%d now; try again, trunkline doctor shows why", topic.Name, at.Partition)
			return nil, &trunkline.ServerError{Code: at.Error, Text: text}
		}
	}
	return ends, err
}

// until prints one partition's records below its high watermark. It uses GET, which reports where it ended. A
// subscription would wait for a next record that may never come.
func (p *printer) until(ctx context.Context, c *trunkline.Client, from address.Address, log *trunkline.Log) (more bool, err error) {
	if p.search != nil {
		p.search.end = log.HighWatermark
	}
	for next := log.Start; next < log.HighWatermark; {
		reading, err := c.Get(ctx, from.String(), int(log.HighWatermark-next))
		if err != nil {
			return false, err
		}
		more, err := p.readBelow(ctx, c, reading, log.HighWatermark)
		addresses := reading.Next()
		reading.Close()
		if err != nil || !more {
			return more, err
		}
		if addresses == nil { // it was left at the high watermark
			return true, nil
		}
		after, err := address.Parse([]byte(strings.Join(addresses, " ")))
		if err != nil || after.Position.Kind != address.Offset || after.Partition != from.Partition {
			return false, fmt.Errorf("%w: GET %s continues at %q", trunkline.ErrProtocol, from, addresses)
		}
		reached := trunkline.Offset(after.Position.N)
		if from.Position.Kind == address.Offset && reached <= next && reached < log.HighWatermark {
			return false, fmt.Errorf("%s has no records before %d, though its high watermark is %d", from, reached, log.HighWatermark)
		}
		from = after
		next = reached
	}
	return true, nil
}

// readBelow prints a reading's records with offsets below end.
func (p *printer) readBelow(ctx context.Context, c *trunkline.Client, reading *trunkline.Reading, end trunkline.Offset) (more bool, err error) {
	var last error
	for r, err := range reading.Messages(ctx) {
		last = err
		if err != nil {
			continue
		}
		if r.Offset >= end {
			return true, nil
		}
		if more, err := p.print(ctx, c, r); err != nil || !more {
			return false, err
		}
	}
	return true, last
}

// offlineShown limits how many offline partitions an error names.
const offlineShown = 20

// offlineStart returns where to start in a partition that is offline, from its last known extent. It returns false if
// the offset is not known.
func offlineStart(from address.Position, start, high trunkline.Offset) (trunkline.Offset, bool) {
	switch from.Kind {
	case address.Offset:
		return trunkline.Offset(from.N), true
	case address.Earliest:
		return start, start >= 0
	case address.None, address.Latest:
		return high, high >= 0
	}
	return 0, false
}

// skipOffline notes a partition that cannot be read now. addr is the address that is read.
func (p *printer) skipOffline(addr address.Address, part *trunkline.Partition) {
	at := place{string(addr.Topic), part.Partition}
	p.unread = append(p.unread, at)
	addr.Partition = part.Partition
	p.positions.unreached = append(p.positions.unreached, addr)
	if _, known := p.positions.taken[at]; !known && part.Log != nil {
		if next, ok := offlineStart(addr.Position, part.Start, part.HighWatermark); ok {
			p.positions.taken[at] = next
		}
	}
}

// offlineError returns an error that names partitions which were not read, or nil if there are none. cause is the error of
// a read, or nil.
func offlineError(ctx context.Context, c *trunkline.Client, all []place, cause error) error {
	if len(all) == 0 {
		return nil
	}
	var names []string
	for _, at := range all[:min(len(all), offlineShown)] {
		names = append(names, fmt.Sprintf("%s/%d", at.topic, at.partition))
	}
	what := strings.Join(names, ", ")
	if more := len(all) - offlineShown; more > 0 {
		what += fmt.Sprintf(" and %d more", more)
	}
	reason := ""
	if info, err := c.ClusterInfo(ctx); err == nil { // the reason is optional
		if i := slices.IndexFunc(info.Offline, func(o trunkline.OfflinePartition) bool { return slices.Contains(all, place{o.Topic, o.Partition}) }); i >= 0 {
			o := info.Offline[i]
			reason = ": " + strings.TrimPrefix(o.Reason, fmt.Sprintf("partition %s/%d is offline: ", o.Topic, o.Partition))
		}
	}
	if failed, ok := errors.AsType[*trunkline.ServerError](cause); ok && reason == "" {
		return &trunkline.ServerError{Code: failed.Code, Text: "not read to the end: " + what + ": " + failed.Text}
	}
	return &trunkline.ServerError{
		Code: errcode.StorageUnavailable,
		Text: "not read, because offline: " + what + reason + "; read them when they are back online",
	}
}

// isUnavailable reports whether a partition could not be read because it is offline.
func isUnavailable(ctx context.Context, err error) bool {
	return ctx.Err() == nil && errors.Is(err, errcode.Of(errcode.StorageUnavailable))
}
