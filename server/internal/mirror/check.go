package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// Survey describes what a mirror would copy.
type Survey struct {
	Name     string          `json:"name"`
	Protocol string          `json:"protocol"`
	Source   string          `json:"source"`
	Error    string          `json:"error,omitempty"` // why the survey is incomplete
	Topics   []SurveyedTopic `json:"topics"`
	Groups   []SurveyedGroup `json:"groups"`
	Users    []string        `json:"users,omitempty"`
	ACLs     []string        `json:"acls,omitempty"`
	Notes    []string        `json:"notes,omitempty"`

	Local Local `json:"-"`
}

// SurveyedTopic is a selected topic or stream.
type SurveyedTopic struct {
	Name       string   `json:"name"`
	Partitions int      `json:"partitions"`
	Offsets    int64    `json:"offsets"`
	Bytes      int64    `json:"bytes"`           // of one replica; -1: unknown
	Error      string   `json:"error,omitempty"` // why it cannot be copied
	Notes      []string `json:"notes,omitempty"`

	needsOtherProtocol bool
	Source             *SourceTopic `json:"-"`
}

// SurveyedGroup is a consumer group, a share group or a durable consumer in one topic.
type SurveyedGroup struct {
	Name  string `json:"name"`
	Topic string `json:"topic"`
	Lag   int64  `json:"lag"`             // in offsets; -1: unknown
	Error string `json:"error,omitempty"` // why it cannot be copied

	IsShare bool `json:"share,omitempty"`
	// Redelivered is the most finished records that the copy of a share group delivers again, or -1 if it is unknown.
	Redelivered *int64   `json:"redelivered,omitempty"`
	Notes       []string `json:"notes,omitempty"` // what the copy leaves out or changes
}

// HasErrors reports whether something that the mirror selects would not be copied.
func (s *Survey) HasErrors() bool {
	return s.Error != "" || slices.ContainsFunc(s.Topics, func(t SurveyedTopic) bool { return t.Error != "" }) ||
		slices.ContainsFunc(s.Groups, func(g SurveyedGroup) bool { return g.Error != "" })
}

// Local describes the server that would run the mirrors.
type Local struct {
	URL        string // empty: it does not run
	PayloadMax int64  // limits.payload
	Defaults   setting.Preset
}

func (l Local) dial(ctx context.Context) (*trunkline.Client, error) {
	if l.URL == "" {
		return nil, errors.New("this account finds no running server in the data directory")
	}
	ctx, cancel := context.WithTimeout(ctx, targetTimeout)
	defer cancel()
	return trunkline.Dial(ctx, l.URL, trunkline.WithoutRetry())
}

// Check examines the sources of mirrors, and changes nothing.
func Check(ctx context.Context, mirrors []bridge.Mirror, local Local, openCluster ClusterOpener) []Survey {
	all := make([]Survey, len(mirrors))
	copiable := make(map[string]bool)
	for i := range mirrors {
		flow := mirrors[i].Describe().Flows[0]
		s := &all[i]
		*s = Survey{Name: flow.To, Protocol: flow.Direction, Source: flow.From, Topics: []SurveyedTopic{}, Groups: []SurveyedGroup{}, Local: local}
		if err := s.examineSource(ctx, &mirrors[i], openCluster); err != nil {
			s.Error = err.Error()
		} else if err := s.compareNames(ctx); err != nil {
			s.Notes = append(s.Notes, "the names were not compared with the local topics: "+err.Error())
		}
		for _, t := range s.Topics {
			copiable[t.Name] = copiable[t.Name] || !t.needsOtherProtocol
		}
	}
	for i := range all {
		all[i].Topics = slices.DeleteFunc(all[i].Topics, func(t SurveyedTopic) bool { return t.needsOtherProtocol && copiable[t.Name] })
	}
	return all
}

func (s *Survey) examineSource(ctx context.Context, c *bridge.Mirror, openCluster ClusterOpener) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var from Source
	var err error
	if c.Trunkline != "" {
		from = openCluster(c, new(net.Dialer), s.Local.dial)
	} else {
		from, err = openSource(ctx, c, new(net.Dialer), fail)
	}
	if err != nil {
		return err
	}
	defer from.Close()
	topics, err := from.Describe(ctx)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	names := slices.Sorted(maps.Keys(topics))
	s.Notes = append(UnmatchedPatterns(c.Topics, names), from.Visibility().notes...)
	if len(names) == 0 && len(c.Topics) > 0 {
		return errors.New("the option topics selects nothing")
	}
	for _, name := range names {
		t := topics[name]
		d := SurveyedTopic{Name: name, Partitions: len(t.Logs), Bytes: -1, Notes: t.notes, Source: t}
		for _, l := range t.Logs {
			d.Offsets += int64(max(l.End-l.Start, 0) + l.Withheld)
			t.Err = cmp.Or(t.Err, l.Err)
		}
		d.fail(t.Err)
		s.Topics = append(s.Topics, d)
	}
	err = from.Survey(ctx, s)
	maps.DeleteFunc(topics, func(_ string, t *SourceTopic) bool { return t.Err != nil })
	s.Notes = append(s.Notes, mirrorNotes(from, topics, s.Local.PayloadMax)...)
	return cmp.Or(context.Cause(ctx), err)
}

func (t *SurveyedTopic) fail(err error) {
	if err != nil && t.Error == "" {
		refused, _ := errors.AsType[refusal](err)
		t.needsOtherProtocol = refused.needsOtherProtocol
		t.Error = err.Error()
	}
}

// compareNames finds the topics whose names are taken by local topics that do not follow them.
func (s *Survey) compareNames(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, targetTimeout)
	defer cancel()
	client, err := s.Local.dial(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	local, err := client.Metadata(ctx)
	if err != nil {
		return err
	}
	var copies []mirroring.Copy
	text, err := client.Command(ctx, "RESTORE "+mirroring.StepList+" 0", strconv.AppendQuote(nil, s.Name))
	if err := cmp.Or(err, json.Unmarshal(text, &copies)); err != nil {
		return err
	}
	taken := make(map[string]string)
	for _, t := range local.Topics {
		taken[address.Fold(t.Name)] = t.Name
	}
	for _, c := range copies {
		delete(taken, address.Fold(c.Name))
		if i := slices.IndexFunc(s.Topics, func(t SurveyedTopic) bool { return t.Name == c.Name }); i >= 0 {
			s.Topics[i].compareCopy(&c)
		}
	}
	for i, t := range s.Topics {
		if other := taken[address.Fold(t.Name)]; other != "" {
			s.Topics[i].fail(fmt.Errorf("a local topic %s exists, and a mirror takes over no topic", other))
		}
	}
	return nil
}

// compareCopy reports why an existing copy does not follow the topic.
func (t *SurveyedTopic) compareCopy(c *mirroring.Copy) {
	isPromoted := !c.State.IsReadOnly()
	switch {
	case isPromoted && t.Source.IsOther(c):
		t.fail(errOtherPromoted)
	case isPromoted:
		t.Notes = append(t.Notes, "its copy is promoted, so nothing more is copied")
	case c.State.YieldsName() && t.Source.IsOther(c):
	case c.State.Stopped != "":
		t.fail(StopError(c.State.Stopped))
	case t.Source.IsOther(c):
		t.fail(cmp.Or(t.Source.WhyOther, error(errRecreated)))
	}
	if c.State.Lost > 0 {
		t.Notes = append(t.Notes, fmt.Sprintf("its copy has missed %d offsets, which the source has deleted", c.State.Lost))
	}
	if c.State.Altered && !slices.Contains(t.Notes, mirroring.AlteredRecords) {
		t.Notes = append(t.Notes, mirroring.AlteredRecords)
	}
}
