package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestVotersSelectQuorumAndClusterSize(t *testing.T) {
	c, err := load(t, "cluster: {secret_file: s}", []string{"--voters", "a:1,b:1,c:1"}, nil)
	if err != nil || c.Metadata != MetadataQuorum || c.Cluster.Size != 3 || !strings.Contains(fmt.Sprint(c.Warnings), "cannot reach") {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestWrongVotersAreRejected(t *testing.T) {
	for file, want := range map[string]string{
		"cluster: {voters: [a:1]}":                                       "set cluster.secret_file",
		"cluster: {secret_file: s, voters: [a:1, b:1]}":                  "one, three or five",
		"cluster: {secret_file: s, voters: [a:1, b:1, a:1]}":             "listed twice",
		"cluster: {secret_file: s, voters: [0.0.0.0:1]}":                 "not the address of one machine",
		"cluster: {secret_file: s, voters: [a]}":                         "write HOST:PORT",
		"cluster: {secret_file: s, voters: [a:1]}\netcd: {servers: e:1}": "one metadata store",
		"cluster: {secret_file: s, voters: [1@a:1]}":                     "write only HOST:PORT of the client port, as in a:1",
		"metadata: quorum": "write --voters",
	} {
		if _, err := load(t, file, nil, nil); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v", file, err)
		}
	}
}
