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
	"github.com/trunkline-mq/trunkline/internal/offsetrange"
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
}

// SurveyedGroup is a consumer group or a durable consumer in one topic.
type SurveyedGroup struct {
	Name  string `json:"name"`
	Topic string `json:"topic"`
	Lag   int64  `json:"lag"`             // in offsets
	Error string `json:"error,omitempty"` // why it cannot be copied
}

// HasErrors reports whether something that the mirror selects would not be copied.
func (s *Survey) HasErrors() bool {
	return s.Error != "" || slices.ContainsFunc(s.Topics, func(t SurveyedTopic) bool { return t.Error != "" }) ||
		slices.ContainsFunc(s.Groups, func(g SurveyedGroup) bool { return g.Error != "" })
}

// Check examines the sources of mirrors, and changes nothing. server is the URL of the local server, or "" if none runs.
func Check(ctx context.Context, mirrors []bridge.Mirror, server string) []Survey {
	all := make([]Survey, len(mirrors))
	copiable := make(map[string]bool)
	for i := range mirrors {
		flow := mirrors[i].Describe().Flows[0]
		s := &all[i]
		*s = Survey{Name: flow.To, Protocol: flow.Direction, Source: flow.From, Topics: []SurveyedTopic{}, Groups: []SurveyedGroup{}}
		if err := s.examineSource(ctx, &mirrors[i]); err != nil {
			s.Error = err.Error()
		} else if err := s.compareNames(ctx, server); err != nil {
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

func (s *Survey) examineSource(ctx context.Context, c *bridge.Mirror) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	from, err := openSource(ctx, c, new(net.Dialer), fail)
	if err != nil {
		return err
	}
	defer from.close()
	topics, err := from.describe(ctx)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	names := slices.Sorted(maps.Keys(topics))
	s.Notes = unmatchedPatterns(c.Topics, names)
	if len(names) == 0 && len(c.Topics) > 0 {
		return errors.New("the option topics selects nothing")
	}
	for _, name := range names {
		t := topics[name]
		d := SurveyedTopic{Name: name, Partitions: len(t.logs), Bytes: -1, Notes: t.notes}
		for _, l := range t.logs {
			d.Offsets += int64(max(l.end-l.start, 0))
			t.err = cmp.Or(t.err, l.err)
		}
		d.fail(t.err)
		s.Topics = append(s.Topics, d)
	}
	err = from.survey(ctx, topics, s)
	return cmp.Or(context.Cause(ctx), err)
}

func (t *SurveyedTopic) fail(err error) {
	if err != nil && t.Error == "" {
		refused, _ := errors.AsType[refusal](err)
		t.needsOtherProtocol = refused.needsOtherProtocol
		t.Error = err.Error()
	}
}

// compareNames finds the topics whose names are taken by local topics that the mirror has not created.
func (s *Survey) compareNames(ctx context.Context, server string) error {
	if server == "" {
		return errors.New("this account finds no running server in the data directory")
	}
	ctx, cancel := context.WithTimeout(ctx, targetTimeout)
	defer cancel()
	client, err := trunkline.Dial(ctx, server, trunkline.WithoutRetry())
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
	}
	for i, t := range s.Topics {
		if other := taken[address.Fold(t.Name)]; other != "" {
			s.Topics[i].fail(fmt.Errorf("a local topic %s exists, and a mirror takes over no topic", other))
		}
	}
	return nil
}

func (js *jetStreamSource) survey(ctx context.Context, topics map[string]*sourceTopic, s *Survey) error {
	s.Notes = append(s.Notes, "JetStream's API lists no users or permissions; take them from the source's configuration")
	for i := range s.Topics {
		d := &s.Topics[i]
		if d.Error != "" {
			continue
		}
		state := &topics[d.Name].state
		d.Bytes = state.Bytes
		_, _, err := js.get(ctx, d.Name, offsetrange.Range{From: state.start(), To: state.start() + 1}, 1)
		d.fail(err)
		consumers, err := js.listConsumers(ctx, d.Name, topics[d.Name])
		d.fail(err)
		if err == nil && state.Consumers > topics[d.Name].listedConsumers {
			s.Notes = append(s.Notes, "stream "+d.Name+": "+hiddenConsumers)
		}
		for _, c := range consumers {
			next, err := js.floorOf(ctx, d.Name, &c)
			d.fail(err)
			g := SurveyedGroup{Name: c.Name, Topic: d.Name, Lag: int64(max(state.Last-max(next, state.start()), 0))}
			if c.refusal != nil {
				g.Error = c.refusal.Description
			}
			d.Notes = append(d.Notes, c.notes...)
			s.Groups = append(s.Groups, g)
		}
	}
	return nil
}
