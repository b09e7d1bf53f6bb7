package config

import (
	"fmt"
	"net"
	"slices"
	"strings"
)

const votersKey = "cluster.voters"

func voterKeys() []key {
	return []key{
		{votersKey, []string{}, "voters", "Client addresses of the one, three or five brokers that store the cluster's metadata, " +
			"so that it needs no ZooKeeper or etcd. Use the same list on all brokers. Requires cluster.secret_file.",
			voters()},
		{"cluster.metadata_quota", "2GiB", "", "Maximum size of the metadata on each broker in cluster.voters. Use the same value on all voters.",
			size(func(c *Config) *int64 { return &c.Cluster.MetadataQuota }, 1<<20, 8<<30)},
	}
}

func voters() kind {
	addresses := servers(func(c *Config) *[]string { return &c.Cluster.Voters }, "broker1:8765", "broker2:8765")
	return kind{addresses.bounds, func(c *Config, value any) error {
		entries, _ := list(value, "server", "") // addresses reports the error
		for _, entry := range entries {
			if _, address, hasID := strings.Cut(entry, "@"); hasID {
				return fmt.Errorf("%q has a broker ID, as in Kafka's controller.quorum.voters; "+
					"write only HOST:PORT of the client port, as in %s, and set the ID with --broker-id", entry, address)
			}
		}
		if err := addresses.set(c, value); err != nil {
			return err
		}
		all := c.Cluster.Voters
		for i, address := range all {
			if slices.Contains(all[:i], address) {
				return fmt.Errorf("%s is listed twice; list each voter once", address)
			}
			if host, _, _ := net.SplitHostPort(address); net.ParseIP(host).IsUnspecified() {
				return fmt.Errorf("%s is not the address of one machine; list the addresses at which the brokers reach each other", address)
			}
		}
		if !slices.Contains([]int{0, 1, 3, 5}, len(all)) {
			return fmt.Errorf("%d voters are listed; list one, three or five, because the metadata needs a majority of them; "+
				"other brokers join without being listed", len(all))
		}
		return nil
	}}
}

// applyVoters checks the options that the voters depend on, and makes a new cluster wait for all of them.
func (l *loader) applyVoters(c *Config) {
	all := c.Cluster.Voters
	if len(all) == 0 {
		return
	}
	if c.Cluster.Secret == "" && c.Cluster.SecretFile == "" {
		l.fault("%s%s needs the cluster's secret, which protects the metadata; "+
			"set cluster.secret_file to a file with at least 16 random bytes, the same on all brokers",
			votersKey, l.from(votersKey))
	}
	if c.Cluster.Size == 0 {
		c.Cluster.Size = len(all)
	}
	if !isRemote(c.Listen) && slices.ContainsFunc(all, isRemote) {
		l.warnings = append(l.warnings,
			fmt.Sprintf("listen is %s, which other machines in %s cannot reach; set listen to an address such as 0.0.0.0:8765", c.Listen, votersKey))
	}
}
