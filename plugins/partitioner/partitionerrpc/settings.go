package partitionerrpc

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	partitionerpb "github.com/trunkline-mq/trunkline/protocol/pluginpb/partitioner/v1"
)

// ErrNoSettings is the refusal of settings by a plugin that would ignore them.
var ErrNoSettings = &Refusal{"it takes no settings"}

// configureTries limits how often one call hands over its settings, because a full plugin can forget them in between.
const configureTries = 3

// withSettings repeats a call until the plugin has applied the settings. call returns the id in the response.
func (c *Client) withSettings(ctx context.Context, s partitioning.Settings, call func() (applied string, _ error)) error {
	for try := 0; ; try++ {
		applied, err := call()
		if err != nil || applied == s.ID() {
			return err
		}
		if try == configureTries {
			return fmt.Errorf("%w: its responses do not repeat the settings_id", ErrBadAnswer)
		}
		if err := c.configure(ctx, s); err != nil {
			return err
		}
	}
}

func (c *Client) configure(ctx context.Context, s partitioning.Settings) error {
	_, err := c.rpc.Configure(ctx, &partitionerpb.ConfigureRequest{SettingsId: s.ID(), Settings: s.Values()})
	switch {
	case status.Code(err) == codes.Unimplemented:
		return ErrNoSettings
	case err != nil:
		return fromStatus(ctx, "configure", err)
	}
	return nil
}

// WithSettings implements partitioner.Configurable. The result shares the client's connection.
func (c *Client) WithSettings(ctx context.Context, values map[string]string) (partitioner.Partitioner, error) {
	s, fault := partitioning.New(values)
	if fault != nil {
		return nil, fault
	}
	ctx, cancel := context.WithTimeout(ctx, c.limit(c.timeout))
	defer cancel()
	return configuredClient{c, s}, c.configure(ctx, s)
}

// configuredClient adds settings to the calls of a Client.
type configuredClient struct {
	*Client
	settings partitioning.Settings
}

func (c configuredClient) Plan(ctx context.Context, r partitioner.PlanRequest) (partition.Plan, error) {
	return c.PlanWith(ctx, c.settings, r)
}

func (c configuredClient) Assign(ctx context.Context, r partitioner.AssignRequest, to []partition.ID) error {
	return c.AssignWith(ctx, c.assign.timeout, c.settings, r, to)
}

const (
	// cacheBytesMax is the size of the settings above which a plugin forgets some.
	cacheBytesMax = 128 << 20
	// entryBytes is added to the size of each topic's settings, so that small ones are limited too.
	entryBytes = 1 << 10
)

// cache has the results of Configurable.WithSettings, by the ids of their settings.
type cache struct {
	mu      sync.Mutex
	entries map[string]cached
	size    int
}

type cached struct {
	impl partitioner.Partitioner
	size int
}

func (c *cache) get(id string) partitioner.Partitioner {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.entries[id].impl
}

// put makes room by forgetting arbitrary entries.
func (c *cache) put(id string, e cached) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = make(map[string]cached)
	}
	c.size += e.size - c.entries[id].size
	delete(c.entries, id)
	for other, old := range c.entries {
		if c.size <= cacheBytesMax {
			break
		}
		c.size -= old.size
		delete(c.entries, other)
	}
	c.entries[id] = e
}

// partitionerFor returns nil for settings that the plugin does not have.
func (s *service) partitionerFor(settingsID string) partitioner.Partitioner {
	if settingsID == "" {
		return s.impl
	}
	return s.configured.get(settingsID)
}

func (s *service) Configure(ctx context.Context, r *partitionerpb.ConfigureRequest) (*partitionerpb.ConfigureResponse, error) {
	base, ok := s.impl.(partitioner.Configurable)
	if !ok {
		return nil, status.Error(codes.Unimplemented, "this partitioner takes no settings")
	}
	s.configuring.Lock() // all waiting publishers send the same settings to a new process
	defer s.configuring.Unlock()
	if s.partitionerFor(r.GetSettingsId()) != nil {
		return &partitionerpb.ConfigureResponse{}, nil
	}
	e := cached{size: entryBytes}
	for name, value := range r.GetSettings() {
		e.size += len(name) + len(value)
	}
	var err error
	e.impl, err = base.WithSettings(ctx, r.GetSettings())
	if err != nil && ctx.Err() == nil && !errors.Is(err, partitioner.ErrRefused) {
		err = fmt.Errorf("%w: %w", partitioner.ErrRefused, err)
	}
	if err != nil {
		return nil, toStatus(err)
	}
	s.configured.put(r.GetSettingsId(), e)
	return &partitionerpb.ConfigureResponse{}, nil
}
