package partitionerrpc

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	partitionerpb "github.com/trunkline-mq/trunkline/protocol/pluginpb/partitioner/v1"
)

// constant sends all keys to the partition in its setting "to".
type constant struct {
	liar
	to     partition.ID
	parses *atomic.Int32
}

func (c constant) WithSettings(_ context.Context, settings map[string]string) (partitioner.Partitioner, error) {
	c.parses.Add(1)
	n, err := strconv.Atoi(settings["to"])
	c.to = partition.ID(n)
	return c, err
}

func (c constant) Assign(_ context.Context, _ partitioner.AssignRequest, to []partition.ID) error {
	to[0] = c.to
	return nil
}

func assignWith(t *testing.T, c *Client, to string) (partition.ID, error) {
	s, _ := partitioning.New(map[string]string{"to": to})
	keys := &partition.Keys{}
	keys.Append([]byte("key"))
	got := []partition.ID{partition.None}
	err := c.AssignWith(t.Context(), time.Minute, s, partitioner.AssignRequest{Topic: "t", Partitions: 4, Keys: keys}, got)
	return got[0], err
}

func TestSettingsAreSentOnceAndAgainAfterThePluginForgotThem(t *testing.T) {
	plugin := constant{parses: new(atomic.Int32)}
	s := &service{impl: plugin}
	c, _ := connectRaw(t, s)
	want := func(to string, id partition.ID, parses int32) {
		t.Helper()
		if got, err := assignWith(t, c, to); got != id || err != nil || plugin.parses.Load() != parses {
			t.Errorf("to=%s: partition %d after %d parses, %v", to, got, plugin.parses.Load(), err)
		}
	}
	want("1", 1, 1)
	want("2", 2, 2)
	want("1", 1, 2)
	want("", 0, 2)
	s.configured.put("large", cached{impl: plugin, size: cacheBytesMax})
	want("1", 1, 3)
	if _, err := assignWith(t, c, "x"); !errors.Is(err, partitioner.ErrRefused) || !strings.Contains(fmt.Sprint(err), "invalid syntax") {
		t.Errorf("a refusal is %v", err)
	}
}

// earlier is a plugin from before settings, which ignores the fields that it does not know.
type earlier struct {
	partitionerpb.UnimplementedPartitionerServer
}

func (earlier) Plan(_ context.Context, r *partitionerpb.PlanRequest) (*partitionerpb.PlanResponse, error) {
	return &partitionerpb.PlanResponse{Kind: partition.KindCalled, Partitions: r.GetPartitions()}, nil
}

func (earlier) Assign(stream partitionerpb.Partitioner_AssignServer) error {
	for {
		r, err := stream.Recv()
		if err == nil {
			err = stream.Send(&partitionerpb.AssignResponse{Id: r.GetId(), Partitions: []uint32{3}})
		}
		if err != nil {
			return err
		}
	}
}

func TestPluginThatWouldIgnoreSettingsPlacesNoKeyWithThem(t *testing.T) {
	c, _ := connectRaw(t, earlier{})
	s, _ := partitioning.New(map[string]string{"to": "1"})
	if _, err := c.PlanWith(t.Context(), s, partitioner.PlanRequest{Topic: "t", Partitions: 4}); !errors.Is(err, ErrNoSettings) {
		t.Errorf("plan: %v", err)
	}
	if got, err := assignWith(t, c, "1"); got != partition.None || !errors.Is(err, ErrNoSettings) {
		t.Errorf("with settings: %d, %v", got, err)
	}
	if got, err := assignWith(t, c, ""); got != 3 || err != nil {
		t.Errorf("without settings: %d, %v", got, err)
	}
}
