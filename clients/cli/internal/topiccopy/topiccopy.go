// Package topiccopy copies a topic to another name or another server: its settings, and the records of each partition
// in order, with unchanged keys, headers, timestamps and values.
//
// It writes as an idempotent producer. Large batches are sent as they are stored. Small batches, and those that a
// producer may not send, with gaps, transactions or the server's own timestamps, are built again from their records.
package topiccopy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ErrNotEmpty is the error for a destination that has, or had, records.
var ErrNotEmpty = errors.New("the destination has records")

// IncompleteError says that a copy ended early and left the destination incomplete.
type IncompleteError struct{ Err error }

func (e *IncompleteError) Error() string { return e.Err.Error() }

// Unwrap returns why it ended.
func (e *IncompleteError) Unwrap() error { return e.Err }

// Result describes a finished copy.
type Result struct {
	Source      string  `json:"source"`
	Destination string  `json:"destination"`
	Partitions  int     `json:"partitions"`
	Records     int64   `json:"records"`
	Bytes       int64   `json:"bytes"` // of batches, as they were sent
	Seconds     float64 `json:"seconds"`
}

// Copy copies a topic.
type Copy struct {
	From, To    *trunkline.Client // may be the same
	Source      string
	Destination string
	// Begun is called when it is known how many records there are; Progress after each request, with how many are
	// copied. Either may be nil.
	Begun    func(records int64)
	Progress func(records int64)
	// Warn is called for a stream, and for a destination that replaces timestamps. It may be nil.
	Warn func(error)
}

// Run copies the records that exist now. No other program may publish to the destination meanwhile.
func (c *Copy) Run(ctx context.Context) (Result, error) {
	r := Result{Source: c.Source, Destination: c.Destination}
	start := time.Now()
	source, err := lookup.TopicInfo(ctx, c.From, c.Source)
	if err != nil {
		return r, err
	}
	records := int64(0)
	for _, p := range source.Partitions {
		if p.Log == nil || p.Error != "" { // the extent of a partition that is offline can be old
			return r, &trunkline.ServerError{
				Code: p.Error,
				Text: fmt.Sprintf("%s/%d is offline, so its records cannot be copied; retry when it is back online", c.Source, p.Partition),
			}
		}
		records += int64(p.HighWatermark-p.Start) - p.Hidden
	}
	if err := c.checkSchedules(ctx); err != nil {
		return r, err
	}
	delayed, err := c.awaitReadable(ctx, source)
	if err != nil {
		return r, err
	}
	if subjects, _ := source.Settings["subjects"].(string); subjects != "" && c.Warn != nil {
		c.Warn(fmt.Errorf("if %s is a stream or bucket, its limits do not apply to the copy; trunkline backup and restore keep them", c.Source))
	}
	if c.Begun != nil {
		c.Begun(records)
	}
	r.Partitions = len(source.Partitions)
	later, err := c.prepare(ctx, source)
	if err != nil {
		return r, err
	}
	w, err := newWriter(ctx, c, &r)
	if err != nil {
		return r, &IncompleteError{err}
	}
	if later != nil { // the copy has created the topic
		w.makeRoom = func() error {
			later[messageKey] = fmt.Sprint(source.Settings[messageKey])
			return c.To.AlterTopic(ctx, c.Destination, map[string]string{messageKey: fmt.Sprint(record.BatchBytesMax)})
		}
	}
	if err = c.move(ctx, w); err == nil && len(later) > 0 {
		err = c.To.AlterTopic(ctx, c.Destination, later)
	}
	if err == nil && len(delayed) > 0 {
		err = fmt.Errorf("the copy may lack the records from %s on, which wait for a transaction or for replicas; see trunkline transaction ls",
			strings.Join(delayed, ", "))
	}
	r.Seconds = time.Since(start).Seconds()
	if err != nil {
		return r, &IncompleteError{err}
	}
	return r, nil
}

// checkSchedules refuses a source with waiting schedules, because their messages would never become due in the copy.
func (c *Copy) checkSchedules(ctx context.Context) error {
	list, err := c.From.Schedules(ctx, c.Source, 0)
	switch {
	case errors.Is(err, trunkline.ErrNotSupported): // the topic or its server allows no schedules
		return nil
	case err != nil:
		return err
	case list.Waiting > 0:
		return fmt.Errorf("%s has waiting schedules, which would never become due in a copy; "+
			"use trunkline backup and restore, or first cancel those that trunkline schedule ls shows", c.Source)
	}
	return nil
}

// awaitReadable waits a moment until all records of a description can be read, and returns where the others begin.
func (c *Copy) awaitReadable(ctx context.Context, source *trunkline.Topic) (delayed []string, err error) {
	ends := make(map[trunkline.PartitionID]trunkline.Offset)
	for _, p := range source.Partitions {
		ends[p.Partition] = p.End
	}
	now, err := lookup.AwaitReadable(ctx, source, ends, func() (*trunkline.Topic, error) { return c.From.TopicInfo(ctx, c.Source) })
	if err != nil {
		return nil, err
	}
	for _, d := range lookup.Unreadable(now, ends) {
		delayed = append(delayed, fmt.Sprintf("%s/%d@%d", d.Topic, d.Partition, d.From))
	}
	return delayed, nil
}

// Settings that a copy is made with, whatever the source has: every record keeps its timestamp, and every batch fits.
const (
	timestampsKey = "timestamps"
	messageKey    = "message.bytes"
)

// prepare makes the destination, or checks the one that exists. It returns the settings that are still to be made.
func (c *Copy) prepare(ctx context.Context, source *trunkline.Topic) (later map[string]string, _ error) {
	there, err := c.To.TopicInfo(ctx, c.Destination)
	switch {
	case err == nil:
		return nil, c.checkExisting(there, source)
	case !errors.Is(err, trunkline.ErrNotFound):
		return nil, err
	case source.Settings["retention.time"] == nil: // the default could delete records that the source keeps
		return nil, fmt.Errorf("this user may not see the settings of topic %s; create %s first, or allow describe on the source", source.Name, c.Destination)
	}
	keepReplicas := c.From.Info().Trunkline.Cluster == c.To.Info().Trunkline.Cluster
	now, later := make(map[string]string), make(map[string]string)
	for key, value := range source.Settings {
		if _, isDigest := value.(map[string]any); isDigest {
			return nil, fmt.Errorf("%s of topic %s is too large to be read back; first create %s with the same partitions and settings",
				key, source.Name, c.Destination)
		}
		text := fmt.Sprint(value)
		switch key {
		case "partitions": // it has a field of its own
			continue
		case "replicas", "min.insync": // another cluster has other brokers, and uses its defaults
			if !keepReplicas {
				continue
			}
		case timestampsKey:
			if text != "create" {
				later[key], text = text, "create"
			}
		case messageKey:
			most := c.To.Info().MaxPayload
			if n, ok := value.(json.Number); ok && n.String() != fmt.Sprint(most) {
				if size, err := n.Int64(); err == nil && size < int64(most) {
					later[key], text = text, fmt.Sprint(most)
				}
			}
		}
		now[key] = text
	}
	if now["replicas"] == "1" { // min.insync then keeps its default, which rises with more replicas
		delete(now, "min.insync")
		m, err := c.To.Metadata(ctx, source.Name)
		if err != nil {
			return nil, err
		}
		if len(m.Brokers) < 3 && now["storage"] == "filelog" { // the copy gains replicas when the cluster grows
			delete(now, "replicas")
		}
	}
	config := trunkline.TopicConfig{Partitions: len(source.Partitions), Settings: now}
	if now["cleanup"] == "" { // the source does not show this value, and the destination's default may be to compact
		now["cleanup"] = "delete"
	}
	return later, c.To.CreateTopic(ctx, c.Destination, config)
}

func (c *Copy) checkExisting(there, source *trunkline.Topic) error {
	partitions := len(source.Partitions)
	for _, p := range there.Partitions {
		if p.Log == nil || p.End > 0 {
			return fmt.Errorf("%w: topic %s exists; choose another name", ErrNotEmpty, c.Destination)
		}
	}
	if len(there.Partitions) != partitions {
		return fmt.Errorf("%w: topic %s exists and has %d partitions, %s has %d; choose another name, or delete this empty topic at %s",
			trunkline.ErrExists, c.Destination, len(there.Partitions), c.Source, partitions, c.To.Address())
	}
	if foreign := foreignSubjects(there, source); foreign != "" {
		return fmt.Errorf("%w: topic %s records other subjects than %s, so it would replace the subjects of the copied records; "+
			"copy into a topic without subjects, and set them afterwards with trunkline topic alter", trunkline.ErrInvalid, c.Destination, foreign)
	}
	if err := checkRetention(there, source); err != nil {
		return err
	}
	if there.Settings[timestampsKey] == "append" && c.Warn != nil {
		c.Warn(fmt.Errorf("%s has timestamps=append, so the records get new timestamps; to keep theirs, copy to a topic with timestamps=create", c.Destination))
	}
	return nil
}

// checkRetention refuses a destination that could delete records which the source keeps.
func checkRetention(there, source *trunkline.Topic) error {
	if there.Settings["retention.time"] == nil {
		return fmt.Errorf("this user may not see whether topic %s keeps the copied records; allow describe on it", there.Name)
	}
	has, err := retentionOf(there)
	if err != nil {
		return err
	}
	needs, err := retentionOf(source)
	if err != nil {
		return err
	}
	var keys []string
	if has.CompactsMore(&needs) {
		keys = []string{"cleanup"}
		if needs.IsCompacted() {
			keys = []string{"compact.lag", "compact.tombstones"}
		}
	}
	if has.RetentionTime != 0 && (needs.RetentionTime == 0 || has.RetentionTime < needs.RetentionTime) {
		keys = append(keys, "retention.time")
	}
	if has.RetentionBytes >= 0 && (needs.RetentionBytes < 0 || has.RetentionBytes < needs.RetentionBytes) {
		keys = append(keys, "retention.bytes")
	}
	if len(keys) == 0 {
		return nil
	}
	needs.UsesCompaction = true // so that Text includes cleanup
	var flags []string
	for _, key := range keys {
		flags = append(flags, "--set "+errcode.Quote(key+"="+needs.Text()[key]))
	}
	return fmt.Errorf("%w: topic %s could delete records that %s keeps; first change it with trunkline topic alter and %s",
		trunkline.ErrInvalid, there.Name, source.Name, strings.Join(flags, " "))
}

// retentionOf returns the settings that decide how long a topic keeps records. If they are hidden from the user, the
// result keeps every record.
func retentionOf(t *trunkline.Topic) (setting.Topic, error) {
	texts := map[string]string{"retention.time": "-1"}
	for _, key := range []string{"retention.time", "retention.bytes", "cleanup", "compact.lag", "compact.tombstones"} {
		if value := t.Settings[key]; value != nil {
			texts[key] = fmt.Sprint(value)
		}
	}
	set, err := setting.Parse(texts)
	if err != nil {
		return set, fmt.Errorf("read the settings of topic %s: %w", t.Name, err)
	}
	return set, nil
}

// foreignSubjects returns a pattern of the source that the destination does not record, or "". A destination without
// subjects keeps any subject.
func foreignSubjects(there, source *trunkline.Topic) string {
	recorded, _ := there.Settings["subjects"].(string)
	sent, _ := source.Settings["subjects"].(string)
	if recorded == "" {
		return ""
	}
	for pattern := range strings.SplitSeq(sent, ",") {
		covers := func(wider string) bool {
			return address.Records(wider, pattern) && (strings.HasSuffix(wider, ">") || !strings.HasSuffix(pattern, ">"))
		}
		if !slices.ContainsFunc(strings.Split(recorded, ","), covers) {
			return pattern
		}
	}
	return ""
}

// move copies the records that there are now.
func (c *Copy) move(ctx context.Context, w *writer) error {
	all := address.Address{Topic: []byte(c.Source), Partition: -1, Position: address.Position{Kind: address.Earliest}}
	from, err := c.From.NewConsumer(ctx, []string{all.String()}, trunkline.UntilLatest())
	if err != nil {
		return err
	}
	defer from.Close()
	for {
		b, err := from.PollBatches(ctx)
		var gap *trunkline.GapError
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case errors.As(err, &gap) && gap.From < gap.To:
			return fmt.Errorf("records were deleted before they were copied: %w; raise the retention of %s, and do not trim it during the copy", err, c.Source)
		case errors.Is(err, trunkline.ErrCorrupt):
			return fmt.Errorf("%w; trunkline log repair copies the valid records", err)
		case err != nil:
			return err
		}
		if err := w.write(ctx, b); err != nil {
			return err
		}
	}
}
