package config

import (
	"strings"
	"testing"
	"time"
)

func TestSilenceTimeoutFollowsTheSessionUnlessItIsSet(t *testing.T) {
	for file, want := range map[string]time.Duration{
		"cluster: {session: 30s}":         10 * time.Second,
		"zookeeper: {session: 9s}":        3 * time.Second,
		"cluster: {session: 1s}":          silenceTimeoutMin,
		"cluster: {silence_timeout: 4s}":  4 * time.Second,
		"cluster: {silence_timeout: off}": 0,
	} {
		c, err := load(t, file, nil, nil)
		if err != nil || c.Cluster.SilenceTimeout != want {
			t.Errorf("%s: %s, %v", file, c.Cluster.SilenceTimeout, err)
		}
	}
}

func TestSilenceTimeoutBelowTheMinimumIsRefused(t *testing.T) {
	_, err := load(t, "cluster: {silence_timeout: 1s}", nil, nil)
	if err == nil || !strings.Contains(err.Error(), "or write auto or off") {
		t.Errorf("got %v", err)
	}
}
