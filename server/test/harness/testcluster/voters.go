package testcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"
)

// Secret is the cluster secret after SetVoters.
const Secret = "the secret of a test cluster"

// SetVoters sets cluster.voters for the next starts of all brokers, including those that are added later.
func (c *Cluster) SetVoters(voters ...*Broker) {
	var addresses []string
	for _, b := range voters {
		addresses = append(addresses, b.Address)
	}
	env := []string{"TRUNKLINE_CLUSTER_VOTERS=" + strings.Join(addresses, ","), "TRUNKLINE_CLUSTER_SECRET=" + Secret}
	c.Options.Env = slices.Concat(c.Options.Env, env)
	for _, b := range c.Brokers {
		b.Setenv(env...)
	}
}

// WaitVoters waits until each broker reports that exactly the brokers with these ids are voters, and that all of them run.
func (c *Cluster) WaitVoters(ids ...int) {
	c.t.Helper()
	for _, b := range c.Brokers {
		Await(c.t, fmt.Sprintf("broker %d reports the voters %v", b.ID, ids), func() error {
			var info struct {
				Brokers []struct {
					ID    int
					Voter string
				}
			}
			err := b.Query("CLUSTER INFO", &info)
			var running []int
			for _, one := range info.Brokers {
				if one.Voter == "running" {
					running = append(running, one.ID)
				} else if one.Voter != "" {
					return fmt.Errorf("%+v", info)
				}
			}
			if err == nil && !slices.Equal(running, ids) {
				return fmt.Errorf("%+v", info)
			}
			return err
		})
	}
}

// LeadingVoter waits for a broker whose member leads the metadata quorum.
func (c *Cluster) LeadingVoter() (leader *Broker) {
	c.t.Helper()
	Await(c.t, "the voters have a leader", func() error {
		at := slices.IndexFunc(c.Brokers, func(b *Broker) bool { return b.running.Load() && LeadsVoters(b.Server.Plugin("voter", "quorum")) })
		if at < 0 {
			return errors.New("no member reports that it leads")
		}
		leader = c.Brokers[at]
		return nil
	})
	return leader
}

// LeadsVoters reads the metrics of the member with a process id, at the socket in its working directory.
func LeadsVoters(pid int) bool {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", fmt.Sprintf("/proc/%d/cwd/client:0", pid))
	}
	client := http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	resp, err := client.Get("http://localhost/metrics")
	if err != nil {
		return false
	}
	defer func() { _ = resp.Body.Close() }()
	metrics, _ := io.ReadAll(resp.Body) // an incomplete page only lacks the line
	return strings.Contains(string(metrics), "\netcd_server_is_leader 1\n")
}
