// Command trunkline-plugin-partitioner-pins pins tenants to partitions. A key's tenant is its part before the first
// slash. The topic setting partitioner.pins has the table, and other tenants are hashed.
package main

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

const (
	name    = "pins"
	version = "1.0.0"
)

func main() {
	sdk.Serve(sdk.Plugin{Kind: sdk.KindPartitioner, Name: name, Version: version, Partitioner: table{}})
}

// table is the partitioner. It has the partition of each pinned tenant.
type table map[string]partition.ID

// Describe returns name and version.
func (table) Describe(ctx context.Context) (partitioner.Description, error) {
	return partitioner.Description{Name: name, Version: version}, ctx.Err()
}

// WithSettings parses a table. Its entries have the form tenant=partition, and are separated by commas or line ends.
func (table) WithSettings(_ context.Context, settings map[string]string) (partitioner.Partitioner, error) {
	for key := range settings {
		if key != "pins" {
			return nil, fmt.Errorf("the setting %s is unknown; there is only pins", key)
		}
	}
	t := table{}
	for entry := range strings.FieldsSeq(strings.ReplaceAll(settings["pins"], ",", " ")) {
		tenant, number, _ := strings.Cut(entry, "=")
		id, err := strconv.ParseUint(number, 10, 31)
		if err != nil {
			return nil, fmt.Errorf("%.80q is not tenant=partition", entry)
		}
		if _, isPinned := t[tenant]; isPinned {
			return nil, fmt.Errorf("tenant %.80q is pinned twice", tenant)
		}
		t[tenant] = partition.ID(id)
	}
	return t, nil
}

// Plan refuses a topic that lacks a partition of the table.
func (t table) Plan(ctx context.Context, r partitioner.PlanRequest) (partition.Plan, error) {
	if err := r.Check(); err != nil {
		return partition.Plan{}, err
	}
	for tenant, id := range t {
		if int32(id) >= r.Partitions {
			return partition.Plan{}, fmt.Errorf("%w: tenant %.80q is pinned to partition %d, and the last one is %d",
				partitioner.ErrRefused, tenant, id, r.Partitions-1)
		}
	}
	return partition.Plan{Kind: partition.KindCalled, Partitions: r.Partitions}, ctx.Err()
}

// Assign returns the partition of each key in a write.
func (t table) Assign(ctx context.Context, r partitioner.AssignRequest, to []partition.ID) error {
	for i, key := range r.Keys.All() {
		tenant, _, _ := bytes.Cut(key, []byte("/"))
		id, isPinned := t[string(tenant)]
		if !isPinned {
			id = partition.ID(crc32.ChecksumIEEE(tenant) % uint32(r.Partitions))
		}
		to[i] = id
	}
	return ctx.Err()
}
