package filelog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// epochs reads a log's leader epochs. It returns false if the checkpoint is missing or unreadable; recovery then reads
// the epochs from the batches.
func (s *Store) epochs(dir string) (kafkalog.Epochs, bool, error) {
	text, err := s.disk.readSmall(filepath.Join(dir, kafkalog.EpochCheckpointName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	epochs, err := kafkalog.ParseEpochs(text)
	if err != nil {
		s.log.Warn("ignoring a damaged leader epoch checkpoint; reading epochs from the batches", "dir", dir, "err", err)
		return nil, false, nil
	}
	return epochs, true, nil
}

// openingEpoch returns the leader epoch with which r continues a log that has these epochs and ends at next.
func openingEpoch(r storage.OpenRequest, epochs kafkalog.Epochs, next record.Offset) kafkalog.EpochEntry {
	at := kafkalog.EpochEntry{Epoch: r.Epoch, Start: next}
	if latest, ok := epochs.Latest(); ok && r.KeepEpoch {
		at.Epoch = max(at.Epoch, latest.Epoch)
	}
	return at
}

// beginEpoch adds a leader epoch to clipped, the entries that stay valid, and writes the checkpoint durably. It writes
// nothing if the result equals old, the current content. It returns the new content.
func (s *Store) beginEpoch(dir string, old, clipped kafkalog.Epochs, at kafkalog.EpochEntry) (kafkalog.Epochs, error) {
	epochs, _ := clipped.Assign(at.Epoch, at.Start)
	if latest, ok := epochs.Latest(); ok && latest.Epoch > at.Epoch {
		return nil, fmt.Errorf("%w: leader epoch %d is older than %d, which is in the log", ErrInvalid, at.Epoch, latest.Epoch)
	}
	if slices.Equal(epochs, old) {
		return epochs, nil
	}
	return epochs, s.writeEpochs(dir, epochs)
}

func (s *Store) writeEpochs(dir string, epochs kafkalog.Epochs) error {
	return s.withReserve(func() error {
		return s.disk.writeDurably(filepath.Join(dir, kafkalog.EpochCheckpointName), epochs.AppendText(nil))
	})
}
