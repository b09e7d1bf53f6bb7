package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// marksPrefix precedes the generation of the cluster and the id of a data directory.
const marksPrefix = "/marks/"

// DirectoryMark counts the copies of the metadata that a data directory has made; see package metacopy.
type DirectoryMark struct {
	Version metadata.Version `json:"-"`
	Saved   metadata.Version `json:"saved"`   // the version with which the directory has saved an earlier copy
	Process string           `json:"process"` // random id of the process that uses the directory
}

// MarkKey returns the key of a directory's mark. No store of another cluster or generation has it.
func MarkKey(generation int64, directory string) string {
	return fmt.Sprintf("%s%d-%s", marksPrefix, generation, directory)
}

// IsMark reports whether a key is that of a mark.
func IsMark(key string) bool { return strings.HasPrefix(key, marksPrefix) }

// IsDecision reports whether a change of a key must not be forgotten. The others end with a session, or are copies.
func IsDecision(key string) bool {
	for _, prefix := range []string{marksPrefix, checkpointsPrefix, livePrefix, controllerKey, RecoveryPrefix, objectionsPrefix} {
		if strings.HasPrefix(key, prefix) {
			return false
		}
	}
	return true
}

// DecodeMark returns the mark in an entry. A missing or unreadable one is of no process.
func DecodeMark(e metadata.Entry) DirectoryMark {
	m := DirectoryMark{Version: e.Version}
	_ = json.Unmarshal(e.Value, &m)
	return m
}

// ReadMark reads a mark. A missing one has version 0.
func ReadMark(ctx context.Context, s metadata.Store, key string) (DirectoryMark, error) {
	e, err := s.Get(ctx, key)
	if errors.Is(err, metadata.ErrNotFound) {
		err = nil
	}
	return DecodeMark(e), err
}

// Advance returns the transaction that replaces version m.Version of a mark with m.
func (m DirectoryMark) Advance(key string) metadata.Txn {
	text, _ := json.Marshal(m) // a text and a number: this cannot fail
	return metadata.Txn{Guards: []metadata.Guard{{Key: key, Version: m.Version}}, Puts: []metadata.Put{{Key: key, Value: text}}}
}
