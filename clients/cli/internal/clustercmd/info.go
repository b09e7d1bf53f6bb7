package clustercmd

import (
	"context"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

const stateRunning = "running"

// jsonFlag lists the partitions that a table leaves out.
const jsonFlag = "--json"

func (s *commands) info(ctx context.Context, c *trunkline.Client, _ []string) error {
	info, err := c.ClusterInfo(ctx)
	if err != nil {
		return err
	}
	if s.JSON {
		return s.PrintJSON(info)
	}
	if info.Level == 0 && len(info.Brokers) == 1 { // it does not repeat what its greeting says
		info.Brokers[0].Version = c.Info().Trunkline.Version
	}
	s.Printer().Cluster(info, jsonFlag)
	return nil
}
