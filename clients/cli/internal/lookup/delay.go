package lookup

import (
	"context"
	"slices"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

// Delays returns the positions from which the records of a topic wait for an open transaction.
func Delays(t *trunkline.Topic) (all []words.Delay) {
	for _, p := range t.Partitions {
		if p.Log != nil && p.Error == "" && p.Delayed > 0 {
			all = append(all, words.Delay{Topic: t.Name, Partition: p.Partition, From: p.HighWatermark})
		}
	}
	return all
}

// OffsetDelays is Delays for the offsets of a topic or a recorded subject.
func OffsetDelays(name string, list []trunkline.PartitionOffset) (all []words.Delay) {
	for _, at := range list {
		if at.Delayed > 0 {
			all = append(all, words.Delay{Topic: name, Partition: at.Partition, From: at.HighWatermark})
		}
	}
	return all
}

// delayNoteTime limits the search for the transaction, because the note is useful without its id.
const delayNoteTime = 2 * time.Second

// DelayNote describes delays in one line. It replaces a recorded subject by its topic.
func DelayNote(ctx context.Context, c *trunkline.Client, delays []words.Delay) string {
	ctx, cancel := context.WithTimeout(ctx, delayNoteTime)
	defer cancel()
	topics, _ := c.Topics(ctx)
	delays = slices.Clone(delays)
	for i := range delays {
		delays[i].Topic = topicOf(topics, delays[i].Topic)
	}
	open, _ := c.Transactions(ctx, false)
	return "the " + words.Delayed(delays, open) + "; trunkline transaction ls shows it"
}

func topicOf(topics []trunkline.Topic, name string) string {
	found := name
	for i := range topics {
		if topics[i].Name == name {
			return name
		}
		if AreRecorded(topics[i:i+1], name) {
			found = topics[i].Name
		}
	}
	return found
}

// ReadableWait is how long a command that reads to the end waits for the records after an open transaction.
const ReadableWait = 2 * time.Second

// readablePause is the time between two requests of AwaitReadable.
const readablePause = 100 * time.Millisecond

// AwaitReadable waits up to ReadableWait until the partitions of a topic can be read up to their offsets in ends.
// describe returns a new description of the topic, and the result is the last one.
func AwaitReadable(ctx context.Context, t *trunkline.Topic, ends map[trunkline.PartitionID]trunkline.Offset,
	describe func() (*trunkline.Topic, error),
) (_ *trunkline.Topic, err error) {
	for limit := time.Now().Add(ReadableWait); err == nil && len(Unreadable(t, ends)) > 0 && time.Now().Before(limit); {
		_ = backoff.Sleep(ctx, readablePause) // the request fails if ctx has ended
		t, err = describe()
	}
	return t, err
}

// Unreadable returns the positions from which the records of a topic below ends cannot be read yet.
func Unreadable(t *trunkline.Topic, ends map[trunkline.PartitionID]trunkline.Offset) (all []words.Delay) {
	for _, p := range t.Partitions {
		if end, ok := ends[p.Partition]; ok && p.Log != nil && p.HighWatermark < end {
			all = append(all, words.Delay{Topic: t.Name, Partition: p.Partition, From: p.HighWatermark})
		}
	}
	return all
}
