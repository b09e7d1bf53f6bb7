// Package mirrortest has the fake server and the helpers for the tests of mirrors and of the standby.
package mirrortest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// ErrInjected is the error of a step that a test makes fail.
var ErrInjected = errors.New("injected failure")

// RunRows runs a subtest for each row of a table.
func RunRows[Row any](t *testing.T, rows map[string]Row, test func(*testing.T, Row)) {
	for name, row := range rows {
		t.Run(name, func(t *testing.T) { test(t, row) })
	}
}

// Expect compares two values as they are printed.
func Expect(t *testing.T, what string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// Server records the steps of a mirror.
type Server struct {
	Refused string // this step fails
	Tail    mirroring.Tail
	Copies  []mirroring.Copy

	Written []string // for each batch, its kind and its offsets as "from-to"
	Start   record.Offset
	Removed offsetrange.List
	Topic   mirroring.Topic
	Groups  mirroring.Groups
}

// Send carries out a step of RESTORE.
func (s *Server) Send(word string, body []byte) ([]byte, error) {
	switch word {
	case s.Refused:
		return nil, ErrInjected
	case mirroring.StepTail:
		return json.Marshal(s.Tail)
	case mirroring.StepList:
		return json.Marshal(s.Copies)
	case mirroring.StepGroups:
		return []byte("[]"), json.Unmarshal(body, &s.Groups)
	case mirroring.StepTopic:
		if err := json.Unmarshal(body, &s.Topic); err != nil {
			return nil, err
		}
		return json.Marshal(mirroring.Copy{Name: s.Topic.Name, ID: "copy", Partitions: s.Topic.Partitions, State: s.Topic.State})
	case mirroring.StepRemove:
		var r mirroring.Removal
		err := json.Unmarshal(body, &r)
		s.Start = r.Start
		s.Removed = offsetrange.List(r.Removed)
		return nil, err
	}
	line, batches, _ := bytes.Cut(body, []byte("\n"))
	for b := record.Batch(batches); len(b) > 0; b = b[b.Size():] {
		kind := "data"
		if b.Count() == 0 {
			kind = "gap"
		} else if b.Control() {
			kind = "marker"
		}
		s.Written = append(s.Written, fmt.Sprintf("%s %d-%d", kind, b.BaseOffset(), b.NextOffset()))
	}
	var head backup.RestoreWrite
	err := json.Unmarshal(line, &head)
	s.Start = head.Start
	return nil, err
}

// Batches lists the written batches.
func (s *Server) Batches() string { return strings.Join(s.Written, ", ") }

// Committed returns the offsets of the last groups.
func (s *Server) Committed() (all []record.Offset) {
	for _, g := range s.Groups.Groups {
		for _, p := range g.State.Positions {
			all = append(all, p.Next)
		}
	}
	return all
}
